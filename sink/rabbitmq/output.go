package rabbitmq

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/window"
)

// maxTrials is the number of addresses in a row that must pass their trials. It is above maxAddresses, because a later refusal costs a new sink.
const maxTrials = 256

// output is the sink. It adds to the window what happens to an event that RabbitMQ refuses.
//
// If the caller makes dead letters, each event carries its own, which is stored after a refusal. `dlq retry` and a replay in place make none,
// and can leave an event out only if Publish rejects it. For them, an event that is unlike those before it is a trial: Publish waits for its answer.
type output struct {
	window.Refuser[properties]
	divertsRefused, divertsUnroutable, retrying bool
	workers                                     sync.WaitGroup // the goroutines of the link

	// Only Publish uses these.
	keeps    bool // events need a fallback
	accepted accepted
	trial    *trial // nil unless the current event is one
}

var _ broker.Refuser = (*output)(nil)

// trial describes the message of a trial.
type trial struct {
	to   address
	size int
}

func newOutput(s *window.Sink[properties], options config.RabbitMQ, cfg broker.Config) *output {
	o := &output{Refuser: window.Refuser[properties]{Sink: s}, retrying: cfg.Retrying, accepted: newAccepted(maxTrials)}
	if cfg.Route.TopicPrefix == "" { // a replay with a prefix waits for its queues
		o.divertsRefused, o.divertsUnroutable = cfg.Screen, options.OnUnroutable == config.DeadLetter
	}
	o.keeps = o.divertsRefused || o.divertsUnroutable
	return o
}

// Publish implements sink.Sink.
func (o *output) Publish(ctx context.Context, ev *decode.Event, at time.Time, done func(error)) error {
	o.trial = nil
	err := o.Sink.Publish(ctx, ev, at, done)
	switch {
	case o.trial == nil:
	case err == nil:
		o.accepted.add(o.trial.to, o.trial.size)
	default: // more refusals are likely
		clear(o.accepted.addresses)
	}
	return err
}

// prepare asks for the fallback of a message, or makes it a trial.
func (o *output) prepare(m *message) {
	delayed := isDelayed(m)
	o.keeps = o.keeps || delayed // from now on, because later events may have to be parked
	switch {
	case o.MakesLetters() && o.keeps:
		m.Refusable = true
	case (o.retrying || o.divertsUnroutable) && (delayed || !o.accepted.covers(addressOf(m), len(m.Value))):
		o.trial = &trial{addressOf(m), len(m.Value)}
		m.Trial = true
	}
}

// refusesUnroutable reports whether m is poison if no queue takes it. Otherwise it waits for one.
func (o *output) refusesUnroutable(m *message) bool {
	return o.divertsUnroutable && (m.HasFallback() || m.Trial || o.retrying)
}

// refuse answers a message that is poison.
func (o *output) refuse(m *message, cause sink.EventError) {
	poison, rejected := cause.(*route.PoisonError)
	switch {
	case m.HasFallback(): // divert stores it, so that the answers to other messages do not wait
		m.Data.refusal = cause
		o.Again(m, 0, "")
	case m.Trial && rejected:
		o.Drop(m, poison)
	case m.Trial:
		o.Drop(m, &route.PoisonError{EventRef: m.Ref, Kind: route.Refused, Reason: cause.Why()})
	case rejected && o.retrying: // a retry continues only after a *sink.PublishError
		o.Fail(m, broker.NewError(sink.Poison, "", errors.New(poison.Reason)))
	default:
		o.Fail(m, cause)
	}
}

// divert ends a message that was refused, or whose key is parked, with its dead letter.
func (o *output) divert(ctx context.Context, m *message) (ended bool, err error) {
	refusal := m.Data.refusal
	stored, err := o.Divert(ctx, m, refusal)
	if err == nil && !stored && refusal != nil {
		o.Fail(m, refusal)
	}
	return stored || refusal != nil, err
}

// Close implements sink.Sink.
func (o *output) Close() {
	o.Sink.Close()
	o.workers.Wait()
}
