package rabbitmq

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/impl/broker/window"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/route"
	"github.com/walferry/walferry/sink"
)

// maxTrials is the number of addresses in a row that must pass their trials. It is above maxAddresses, because a later refusal costs a new sink.
const maxTrials = 256

// output is the sink. It adds to the window what happens to an event that RabbitMQ refuses.
//
// If the caller makes dead letters, each event carries its own, which is stored after a refusal. `dlq retry` and a replay in place make none,
// and can leave an event out only if Publish rejects it. For them, an event that is unlike those before it is a trial: Publish waits for its answer.
type output struct {
	*window.Sink[properties]
	divertsRefused, divertsUnroutable, retrying bool
	workers                                     sync.WaitGroup // the goroutines of the link
	close                                       sync.Once

	fallbacks broker.Fallbacks // may be nil
	kept      atomic.Int64     // bytes in fallbacks; a row can be much larger than its message
	maxKept   int64
	room      chan struct{} // a hint that kept has shrunk

	// Only Publish uses these.
	keeps    bool // events need a fallback
	accepted accepted
	current  *call
}

var _ broker.Refuser = (*output)(nil)

// call is what prepare tells the call of Publish in which it runs.
type call struct {
	kept  int64      // the size of the event's fallback
	trial chan error // gets the answer; nil unless the event is a trial
	to    address
	size  int
}

func newOutput(s *window.Sink[properties], options config.RabbitMQ, cfg broker.Config) *output {
	o := &output{Sink: s, retrying: cfg.Retrying, maxKept: int64(cfg.MaxBuffered), room: make(chan struct{}, 1), accepted: newAccepted(maxTrials)}
	if cfg.Route.TopicPrefix == "" { // a replay with a prefix waits for its queues
		o.divertsRefused, o.divertsUnroutable = cfg.Screen, options.OnUnroutable == config.DeadLetter
	}
	o.keeps = o.divertsRefused || o.divertsUnroutable
	return o
}

// UseFallbacks implements broker.Refuser.
func (o *output) UseFallbacks(f broker.Fallbacks) { o.fallbacks = f }

// Publish implements sink.Sink.
func (o *output) Publish(ctx context.Context, ev *decode.Event, at time.Time, done func(error)) error {
	for o.kept.Load() > o.maxKept {
		select {
		case <-o.room:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	c := &call{}
	o.current = c
	err := o.Sink.Publish(ctx, ev, at, func(err error) {
		o.release(c)
		if c.trial == nil || err == nil {
			done(err)
		}
		if c.trial != nil {
			c.trial <- err
		}
	})
	if err != nil {
		o.release(c)
	} else if c.trial != nil {
		return o.await(ctx, c)
	}
	return err
}

// prepare gives a message its fallback, or makes it a trial.
func (o *output) prepare(m *message, ev *decode.Event) {
	c, delayed := o.current, isDelayed(m)
	o.keeps = o.keeps || delayed // from now on, because later events may have to be parked
	switch {
	case o.fallbacks != nil && o.keeps:
		m.Data.fallback = o.fallbacks.Keep(ev)
		c.kept = int64(m.Data.fallback.Size())
		o.kept.Add(c.kept)
	case (o.retrying || o.divertsUnroutable) && (delayed || !o.accepted.covers(addressOf(m), len(m.Value))):
		c.trial, c.to, c.size = make(chan error, 1), addressOf(m), len(m.Value)
		m.Data.trial = true
	}
}

func (o *output) release(c *call) {
	if c.kept > 0 {
		o.kept.Add(-c.kept)
		wait.Wake(o.room)
	}
}

// await returns the answer to a trial.
func (o *output) await(ctx context.Context, c *call) (err error) {
	select {
	case err = <-c.trial:
	case <-ctx.Done():
		o.Abort(context.Cause(ctx))
		err = <-c.trial
	}
	if err == nil {
		o.accepted.add(c.to, c.size)
	} else { // more refusals are likely
		clear(o.accepted.addresses)
	}
	return err
}

// refusesUnroutable reports whether m is poison if no queue takes it. Otherwise it waits for one.
func (o *output) refusesUnroutable(m *message) bool {
	return o.divertsUnroutable && (m.Data.fallback != nil || m.Data.trial || o.retrying)
}

// refuse answers a message that is poison.
func (o *output) refuse(m *message, cause sink.EventError) {
	poison, rejected := cause.(*route.PoisonError)
	switch {
	case m.Data.fallback != nil: // divert stores it, so that the answers to other messages do not wait
		m.Data.refusal = cause
		o.Again(m, 0, "")
	case m.Data.trial && rejected:
		o.Drop(m, poison)
	case m.Data.trial:
		o.Drop(m, &route.PoisonError{EventRef: m.Ref, Kind: route.Refused, Reason: cause.Why()})
	case rejected && o.retrying: // a retry continues only after a *sink.PublishError
		o.Fail(m, broker.NewError(sink.Poison, "", errors.New(poison.Reason)))
	default:
		o.Fail(m, cause)
	}
}

// divert ends a message that was refused, or whose key is parked, with its dead letter.
func (o *output) divert(ctx context.Context, m *message) (ended bool, err error) {
	fallback, refusal := m.Data.fallback, m.Data.refusal
	var stored bool
	switch {
	case fallback == nil:
	case refusal == nil:
		stored, err = fallback.Park(ctx)
	default:
		stored, err = fallback.Refuse(ctx, refusal)
	}
	switch {
	case err != nil:
	case stored:
		o.Replace(m)
	case refusal != nil:
		o.Fail(m, refusal)
	}
	return stored || refusal != nil, err
}

// Close implements sink.Sink.
func (o *output) Close() {
	o.close.Do(func() {
		o.Sink.Close()
		o.workers.Wait()
		if o.fallbacks != nil {
			o.fallbacks.Close()
		}
	})
}
