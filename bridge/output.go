package bridge

import (
	"context"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/route"
)

// skipPublished reports whether an earlier session has already published the event at p, or its dead letter. If so, it counts the event as skipped.
func (s *session) skipPublished(p *event.Position) bool {
	if !s.resumed.Covers(p.CommitLSN, p.Index) && (s.poison.moved == nil || !s.poison.moved[*p]) {
		return false
	}
	s.skipped.Inc()
	return true
}

// Send implements publish.Output. If an earlier session failed at ev or with its batch, it is sent in a batch of its own. Brokers reject whole
// batches, so only this retry proves that ev is at fault.
func (s *session) Send(ctx context.Context, ev *decode.Event, at time.Time) error {
	n := s.poison.Note
	switch noted := n != nil && n.at == ev.Position; {
	case !noted && !s.suspects[ev.Position]:
		return s.out.publish(ctx, s.publisher.Traced(s.sink), ev, at)
	case noted && n.Refused:
		return &route.PoisonError{EventRef: route.Ref(ev, ""), Kind: route.Refused, Reason: n.Reason}
	}
	s.alone = ev.Position
	if err := s.out.settle(ctx); err != nil {
		return err
	}
	if err := s.out.publish(ctx, s.publisher.Traced(s.sink), ev, at); err != nil {
		return err
	}
	return s.out.settle(ctx)
}

// Settle implements publish.Output. The events of a Kafka transaction fail together, so exactly-once has nothing to wait for.
func (s *session) Settle(ctx context.Context) error {
	if s.txn() != nil || s.sink == nil {
		return nil
	}
	return s.out.settle(ctx)
}

// Failed implements publish.Output. The session of SkipTransaction has no sink.
func (s *session) Failed() error {
	if s.sink == nil {
		return nil
	}
	return s.sink.Failed()
}
