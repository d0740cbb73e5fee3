package replication

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/wait"
)

const (
	// heldPauseMax limits the pause between two questions about an LSN that an open transaction holds.
	heldPauseMax = time.Second
	// shutdownPatience is how long a walsender asks for replies before it counts as shutting down.
	shutdownPatience = 2 * time.Second
)

// clearance decides what Feedback may tell Postgres. It asks Commits on a goroutine of its own.
type clearance struct {
	commits *Commits
	// cleared gets the answer, which is 0 if nothing may be confirmed. Call end then.
	cleared chan event.LSN
	cancel  func()    // nil unless a question is open
	begun   time.Time // of the last question

	// firstAsked and lastAsked span the walsender's present series of requests for a reply.
	firstAsked, lastAsked time.Time
}

// turn is what Feedback knows at a tick.
type turn struct {
	now                    time.Time
	confirmable, confirmed event.LSN
	deferred               event.LSN // see Feedback.deferred
	asked                  bool      // the walsender has requested a reply
	mustSpeak              bool      // an update is due, even if it confirms nothing
}

// update returns the status update for a tick. If a confirmation needs a question, it begins that.
func (c *clearance) update(ctx context.Context, t turn) update {
	list := c.commits.List()
	keepsAsking := c.keepsAsking(t)
	// If the list names walferry, a COMMIT before the confirmed LSN may still wait for it.
	repeats := t.mustSpeak && list == NamesIt
	if t.confirmable > t.confirmed || repeats {
		// During a shutdown, the walsender asks for a reply only when all ordinary sessions have ended.
		sessionsHaveEnded := t.asked && c.commits.shutdown.Load() != nil
		if list == EmptyList || sessionsHaveEnded {
			return update{lsn: t.confirmable, confirms: true}
		}
		if t.confirmable > t.deferred || repeats {
			c.begin(ctx, t.confirmable)
		}
	}
	// A walsender that keeps asking is shutting down, even without other signs. It exits at the write
	// position, so that must not come earlier, while a confirmation may still follow.
	if keepsAsking {
		return update{lsn: t.confirmable}
	}
	return update{lsn: t.confirmed}
}

func (c *clearance) keepsAsking(t turn) bool {
	if !t.asked {
		return false
	}
	if t.now.Sub(c.lastAsked) > shutdownPatience {
		c.firstAsked = t.now
	}
	c.lastAsked = t.now
	return t.now.Sub(c.firstAsked) >= shutdownPatience
}

// begin asks about lsn, unless it is too early for another question.
func (c *clearance) begin(ctx context.Context, lsn event.LSN) {
	if c.cancel != nil || time.Since(c.begun) < min(c.commits.heldFor()/4, heldPauseMax) {
		return
	}
	c.begun = time.Now()
	c.cancel = wait.Background(ctx, func(error) {}, func(ctx context.Context) error {
		var safe event.LSN
		err := c.commits.pool.use(ctx, false, func(ctx context.Context, conn *pgx.Conn) (err error) {
			safe, err = c.commits.confirmable(ctx, conn, lsn)
			return err
		})
		// Without an answer nothing is confirmed, unless the COMMITs were waiting for walferry itself.
		if err != nil && c.commits.List() == NamesIt {
			safe = lsn
		}
		select {
		case c.cleared <- safe:
		case <-ctx.Done():
		}
		return nil
	})
}

func (c *clearance) end() {
	if c.cancel != nil {
		c.cancel()
		c.cancel = nil
	}
}
