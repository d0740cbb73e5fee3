package poll

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/wait"
)

// The pause after LISTEN has failed doubles from the first to the second.
const listenSoon, listenLatest = time.Second, 30 * time.Second

// listen wakes the reader after each notification, until ctx ends. If that fails, rows only wait for the next poll.
func (p *Poller) listen(ctx context.Context) {
	var pause time.Duration
	for said := false; p.db.Notify != "" && ctx.Err() == nil; _ = sleep(ctx, pause, nil) {
		conn, err := p.db.Listen(ctx)
		pause = min(max(2*pause, listenSoon), listenLatest)
		if err == nil {
			pause = listenSoon
			if said {
				p.Log.Info().Msg("poll.notify works again")
			}
			said = false
		}
		for err == nil {
			wait.Wake(p.notified) // at first, for the rows from before LISTEN
			if _, err = conn.WaitForNotification(ctx); err != nil {
				pg.Disconnect(ctx, conn)
			}
		}
		if !said && ctx.Err() == nil {
			said = true
			p.Log.Warn().Err(err).Msg("poll.notify has no effect for now: events wait for poll.interval")
		}
	}
}

// Notifications cause notifyBurst polls at once, and then one in each notifyEvery.
const (
	notifyEvery = 25 * time.Millisecond
	notifyBurst = 4
)

// notifyPace limits the rate of the polls that notifications cause.
type notifyPace struct {
	limiter *rate.Limiter
	planned time.Time // of the last such poll
}

func newNotifyPace() *notifyPace {
	return &notifyPace{limiter: rate.NewLimiter(rate.Every(notifyEvery), notifyBurst)}
}

// next returns when to poll for a notification. Those that arrive until then share that poll.
func (p *notifyPace) next(now time.Time) time.Time {
	if now.After(p.planned) {
		p.planned = now.Add(p.limiter.ReserveN(now, 1).DelayFrom(now))
	}
	return p.planned
}
