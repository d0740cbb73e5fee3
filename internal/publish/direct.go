package publish

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/sink"
)

// direct is the Output of a Command.
type direct struct {
	Options
	// sink is the open sink. Send replaces it after broker.ErrReopen.
	sink sink.Sink
	// traced is Publisher.Traced.
	traced func(sink.Sink) sink.Sink
	// letters is nil until the first call of SendLetter.
	letters state.LetterWriter
	// watchdog enforces Options.Timeout.
	watchdog watchdog
	// closed is true once the command has ended. Events then fail only for that reason, and their errors would hide that of the command.
	closed atomic.Bool
	// row is the row that is being published. It is nil if the events come from the WAL.
	row *table.Row
}

func (d *direct) Send(ctx context.Context, ev *decode.Event, at time.Time) error {
	if d.Limit != nil {
		if err := d.Limit.Wait(ctx); err != nil {
			<-ctx.Done() // Wait gives up early, with an error of its own, if the deadline precedes the event's turn
			return context.Cause(ctx)
		}
	}
	for {
		err := d.track(ctx, ev.Position, func(done func(error)) error { return d.traced(d.sink).Publish(ctx, ev, at, done) })
		if !errors.Is(err, broker.ErrReopen) {
			return err
		}
		if err := d.AwaitAcks(ctx); err != nil {
			return err
		}
		d.sink.Close()
		next, err := d.Open(ctx)
		if err != nil {
			return err
		}
		d.sink = next
	}
}

func (d *direct) SendLetter(ctx context.Context, l *state.Letter, at time.Time) error {
	if d.letters == nil {
		d.letters = d.DB.Letters.Writer()
	}
	if l.IsPurged() {
		d.DB.Log.Warn().Stringer("position", l.Position).Str("from", l.Where).
			Msg("a row is larger than sink.max_buffered, so its dead letter has no payload: do not delete the row")
	}
	return d.track(ctx, l.Position, func(done func(error)) error { return d.letters.Add(ctx, d.sink, l, at, done) })
}

func (*direct) Ignore(context.Context, *decode.Event, time.Time) error { return nil }

// track calls send with the callback for its acknowledgement.
func (d *direct) track(ctx context.Context, at event.Position, send func(done func(error)) error) (err error) {
	if d.BeforeFirst != nil {
		d.BeforeFirst(ctx)
		d.BeforeFirst = nil
	}
	done := func(err error) {
		if err != nil {
			d.Fail(err)
		}
	}
	if d.row != nil {
		done = d.row.Done(d.Fail)
	} else if d.Inflight != nil {
		if done, err = d.Inflight.Add(ctx, at.Index); err != nil {
			return err
		}
	}
	d.watchdog.count(1)
	err = send(func(err error) {
		d.watchdog.count(-1)
		if err == nil || !d.closed.Load() {
			done(err)
		}
	})
	if err != nil {
		d.watchdog.count(-1)
		if d.Inflight != nil {
			d.Inflight.Withdraw(at.Index)
		}
	}
	return err
}

func (d *direct) AwaitAcks(ctx context.Context) error { return d.sink.Flush(ctx) }

func (d *direct) Failed() error { return d.sink.Failed() }

// watchdog ends a command if events are in flight and none is acknowledged for too long. A client may retry for ever, for example while a topic has
// too few in-sync replicas. The bridge has none: it waits, and says so in its status.
type watchdog struct {
	timeout time.Duration
	fail    func(error)

	mu       sync.Mutex
	inFlight int
	timer    *time.Timer
}

// count adds n to the number of events in flight.
func (w *watchdog) count(n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inFlight += n
	switch {
	case w.timeout == 0:
	case w.timer == nil:
		err := hint.Errorf("`walferry doctor` checks the brokers; see their logs too, then run it again",
			"the brokers have not acknowledged any event for %s", w.timeout)
		w.timer = time.AfterFunc(w.timeout, func() { w.fail(err) })
	case w.inFlight == 0:
		w.timer.Stop()
	case n < 0 || w.inFlight == n: // an event was acknowledged, or the first one was sent
		w.timer.Reset(w.timeout)
	}
}

func (w *watchdog) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timeout = 0
	if w.timer != nil {
		w.timer.Stop()
	}
}
