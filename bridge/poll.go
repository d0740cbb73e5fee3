package bridge

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"os"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/source/poll"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
)

// polling is what a bridge with source: poll keeps from one session to the next.
type polling struct {
	holder   string       // names this bridge in the lease
	last     *poll.Poller // of the last session
	failures poll.MarkFailures

	ends   map[string][]byte // of the last sink
	doubts atomic.Bool       // the broker has lost events, and Postgres does not know yet
}

// pollSession is a session with source: poll. It is its own mode, and the poller's output. Of session, it uses all that is not about the slot.
type pollSession struct {
	*session
	atLeastOnce
	poller *poll.Poller
	row    *table.Row  // is being published
	done   func(error) // of row
}

// poll is Bridge.session for source: poll. It reports whether it has published anything.
func (b *Bridge) poll(stop context.Context) (published bool, err error) {
	ctx, fail := context.WithCancelCause(context.WithoutCancel(stop))
	defer fail(nil)
	stop, renew := context.WithCancel(stop)
	defer renew()
	db, before := poll.New(b.base), b.acknowledged.Load()
	conn, lease, err := b.takeLease(stop, db)
	if err != nil {
		return false, err
	}
	defer func() { _ = conn.Close(ctx) }() // it has no open transaction
	s := &pollSession{session: &session{Bridge: b, fail: fail, renew: renew}}
	s.out = s
	defer s.close()
	if err := s.open(ctx, stop, db, conn, lease); err != nil {
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_ = lease.Release(last, conn) // else it expires
		return false, err
	}
	b.streamed, b.polling.last = true, s.poller
	b.enter(Streaming)
	b.log.Info().Str("holder", b.polling.holder).Stringer("interval", db.Interval).Msg("polling")
	defer context.AfterFunc(stop, func() { s.drainWithin(ctx) })()
	end := s.background(ctx, s.follow, s.watchTopics, s.awaitAudit, s.keepEnds, s.awaitRetry)
	err = s.poller.Run(ctx, stop, conn, s)
	end()
	if n := s.poller.Status().Unacknowledged; errors.Is(err, errDrainTimeout) {
		b.log.Warn().Int64("unacknowledged_events", n).Msg("events that are not acknowledged may be delivered a second time by the next session")
		return true, nil
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastWriteTimeout(ctx, err))
	defer cancel()
	return b.acknowledged.Load() > before, s.notePoison(last, err)
}

// takeLease connects, and waits as a standby until it has the lease.
func (b *Bridge) takeLease(ctx context.Context, db *poll.Database) (conn *pgx.Conn, lease *poll.Lease, err error) {
	if b.polling.holder == "" {
		host, _ := os.Hostname() // the rest makes it unique
		b.polling.holder = fmt.Sprintf("walferry on %s, pid %d (%s)", host, os.Getpid(), rand.Text()[:8])
		b.polling.failures = poll.MarkFailures{}
	}
	for {
		opening, cancel := context.WithTimeout(ctx, openTimeout)
		if conn == nil {
			conn, err = db.Connect(opening)
		}
		if err == nil {
			lease, err = db.Acquire(opening, conn, b.polling.holder)
		}
		if cancel(); err == nil {
			return conn, lease, nil
		}
		if errors.Is(err, poll.ErrHeld) {
			err = db.AwaitFree(ctx, conn, b.waitForSlot)
		}
		if err != nil {
			if conn != nil {
				_ = conn.Close(ctx) // it has no open transaction
			}
			return nil, nil, cmp.Or(ctx.Err(), err)
		}
	}
}

// open checks the tables and the progress, and opens the store and the sink. Meanwhile it keeps the lease.
func (s *pollSession) open(ctx, stop context.Context, db *poll.Database, conn *pgx.Conn, lease *poll.Lease) (err error) {
	opening, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(stop, cancel)()
	defer func() {
		if err != nil {
			err = cmp.Or(context.Cause(ctx), stop.Err(), err)
		}
	}()
	defer s.background(ctx, lease.Keep)()
	if err := db.Inspect(opening, conn); err != nil {
		return err
	}
	values := state.Values{}
	if s.state != nil {
		if s.store, err = s.state.Acquire(opening, lease.ID); err != nil { // unlike a slot, a name is not unique in its cluster
			return err
		}
		maps.Copy(values, s.store.Values())
	}
	if err := s.seePause(values).Err(); err != nil {
		return err
	}
	accepted, err := lease.Begin(opening, conn, values, s.acceptsGap)
	if accepted != nil {
		s.log.Warn().Str("reason", accepted.Reason).Msg("a gap is accepted")
	}
	if err != nil {
		return err
	}
	if err := s.rememberTables(opening, db, values); err != nil {
		return err
	}
	s.acceptsGap, s.poller = false, poll.NewPoller(lease, values)
	s.poller.SaveEvery, s.poller.Log, s.poller.Failures = s.options.Checkpoint.Interval, s.log, s.polling.failures
	s.poller.Ignored, s.poller.Changed = s.metrics.ignoredRows.WithLabelValues(s.db.Name), s.metrics.changedRows.WithLabelValues(s.db.Name)
	s.poller.Watch(opening, conn)
	s.poller.Large = poll.Large{Row: s.options.Limits().Buffered, Value: 2*int(s.options.Kafka.MaxRecord) + len(`\x`)} // a bytea is sent in hex
	s.poller.Whole = func(row event.Position) bool { return s.poison.Decided[row] != nil }
	if err := s.loadPoison(opening, ""); err != nil { // names have no system identifier
		return err
	}
	s.parked.Passed()
	if s.session.sink, err = s.base.Broker.Open(opening, s.auditedConfig(opening)); err != nil {
		return err
	}
	if s.atLeastOnce.sink = s.session.sink; s.letters != nil {
		s.writer = s.letters.Writer()
	}
	save := func(l *state.Letter) bool {
		if s.row.Event.Omitted > 0 { // as with the WAL, an event this large needs its own decision
			return false
		}
		publish.SaveRow(l, s.row)
		return true
	}
	s.publisher = publish.New(s.base, s.session, publish.Rules{Parked: s.parked, Save: save, Decided: s.isDecided})
	return nil
}

// rememberTables stores the names of the tables and their columns, so that a dead letter still belongs to its row after a rename.
func (s *pollSession) rememberTables(ctx context.Context, db *poll.Database, values state.Values) error {
	if s.store == nil {
		return nil
	}
	memory, names := s.base.Memory(), map[uint32]string{}
	for i := range db.Tables {
		names[db.Tables[i].OID] = db.Tables[i].Name()
	}
	memory.Load(values)
	// A polled row has no LSN, so it is before the lowest one, at which the former configuration ends.
	if memory.Use(db.Tables[0].SystemID, 1, &replication.Publication{Names: names}); !memory.Changed() {
		return nil
	}
	return s.store.Write(ctx, memory.Beside(func(*checkpoint.Checkpoint) state.Values { return state.Values{} })(nil))
}

// isDecided implements publish.Rules.Decided. A row has no commit time, so a decision for many covers those that waited when the session began.
func (s *pollSession) isDecided(cause error) bool {
	n := s.poisonOf(cause)
	return n != nil && s.covered(n, time.Time{}) && !s.poller.Status().CaughtUp
}

func (s *pollSession) close() {
	if s.writer != nil {
		s.writer.Close()
	}
	if s.atLeastOnce.sink != nil {
		s.atLeastOnce.sink.Close()
	}
	if s.store != nil {
		s.store.Close()
	}
}

// Row implements poll.Output.
func (s *pollSession) Row(ctx context.Context, row *table.Row, broken error, done func(error)) error {
	s.row, s.done = row, done
	_, err := s.publisher.Publish(ctx, &publish.Item{Event: &row.Event, At: time.Now(), Broken: broken})
	return err
}

// FlushLinger implements poll.Output.
func (s *pollSession) FlushLinger() { s.session.sink.FlushLinger() }

// Drain implements poll.Output.
func (s *pollSession) Drain(ctx context.Context, cause error) error {
	if s.Failed() != nil {
		return s.Failed()
	}
	if s.enter(Draining); cause != nil {
		s.drainWithin(ctx) // otherwise the stop has started the timer
	}
	return s.drain(ctx)
}

func (s *pollSession) publish(ctx context.Context, to sink.Sink, ev *decode.Event, at time.Time) error {
	return to.Publish(ctx, ev, at, s.done)
}

// settle also stores the progress. Otherwise a crash would repeat earlier events of a key, and park them after its dead letter.
func (s *pollSession) settle(ctx context.Context) error {
	if err := s.drain(ctx); err != nil {
		return err
	}
	return s.poller.Settle(ctx)
}

// follow updates status and metrics until ctx ends. It deletes the notes about rows that the poller has passed.
func (s *pollSession) follow(ctx context.Context) error {
	passed := map[string][]byte{}
	if s.poison.Note != nil {
		passed[s.options.CheckpointKey()+noteKey] = nil
	}
	for at := range s.poison.Decided {
		passed[s.options.CheckpointKey()+deadKey+at.String()] = nil
	}
	for last := false; !last; pause(ctx, 100*time.Millisecond) {
		last = ctx.Err() != nil
		now, oldest := s.poller.Status(), int64(0)
		if !now.Oldest.IsZero() {
			oldest = now.Oldest.UnixMicro()
		}
		s.report(now.Unacknowledged, oldest)
		s.reportWait(now.Waits)
		if now.CaughtUp && len(passed) > 0 {
			writing, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Second)
			_ = s.store.Write(writing, passed) // else the next session deletes them
			cancel()
			passed = nil
		}
	}
	return nil
}

// untilCorrected returns a context that also ends when somebody updates or deletes the polled row that n is about.
func (b *Bridge) untilCorrected(ctx context.Context, n *PoisonNote) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if p := b.polling.last; p != nil && p.AwaitChange(ctx, n.at) {
			b.log.Info().Str("position", n.Position).Msg("the row has changed: the bridge continues")
			cancel()
		}
	}()
	return ctx, func() { cancel(); <-ended }
}
