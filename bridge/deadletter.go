package bridge

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/deadletter"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/route"
	kafkasink "github.com/walferry/walferry/sink/kafka"
)

// DecideDeadLetter stores the operator's decision to dead-letter the event that halted the bridge. If the event is still unpublishable, the next
// session sends its original bytes to kafka.dead_letter_topic. scope extends the decision to other unpublishable events.
func DecideDeadLetter(ctx context.Context, o wiring.Options, at event.Position, scope Scope) (*PoisonNote, error) {
	n, err := readHalt(ctx, o, at)
	if err != nil {
		return nil, err
	}
	if n.XID != 0 {
		return nil, hint.Errorf("`walferry dlq show` says how to skip it", "Postgres cannot send event %s, so there is nothing to make a dead letter of", at)
	}
	n.Time, n.Scope = time.Now().UTC(), scope
	return n, writeNote(ctx, o, deadKey+n.Position, n)
}

// divert handles err, a failure to decode or publish the event in m. If the configuration or the operator allows it, divert publishes a dead letter
// instead, which is confirmed like any event. It returns nil if the event is dealt with, and otherwise the error that ends the session.
func (s *session) divert(ctx context.Context, m *replication.Message, err error) error {
	n, wal := s.poisonOf(err), m.Data
	t, _ := s.decoder.Transaction()
	switch single := s.decoder.Single(wal); {
	case n == nil:
		return err
	case s.skipPublished(&n.at):
		return nil
	case !s.becomesDeadLetter(n, t.Committed) || s.sink.Failed() != nil:
		return err
	case single != nil:
		wal = single
	case s.large.at == n.at:
		if wal = s.large.wal; wal == nil { // the bytes were not kept: an event this large needs its own dead-letter decision
			return err
		}
		s.large.wal = nil
	}
	l := &deadletter.Letter{Position: n.at, Committed: t.Committed, Where: s.decoder.Where(), ID: n.ID, Kind: n.kind, Reason: n.Reason, WAL: wal}
	l.Columns, l.Types = s.decoder.Attributes(wal)
	if err := s.park(ctx, s.decoder.Event()); err != nil {
		return err
	}
	if n.kind == route.Refused {
		s.suspects = nil // the culprit is found
	}
	letter := deadLetter{s.sink.(*kafkasink.Sink), l.Record(&s.options.Options)} // dead letters require the Kafka sink
	if err := s.out.publish(ctx, letter, &decode.Event{Position: n.at}, m.At); err != nil {
		return err
	}
	s.deadLetters.Inc()
	s.letterLog.Warn().Stringer("position", n.at).Str("from", l.Where).Str("kind", string(n.kind)).Str("reason", n.Reason).Str("topic", s.options.Kafka.DeadLetterTopic).
		Msg("an event that cannot be published is a dead letter")
	if noted := s.poison.Note; noted != nil && noted.Refused && noted.at == n.at {
		return s.out.settle(ctx) // or else the next rejected event could abort this Kafka transaction, and replace the note
	}
	return nil
}

// deadLetter is a sink that publishes a prepared dead-letter record in place of the event that it is given.
type deadLetter struct {
	*kafkasink.Sink
	record *kgo.Record
}

func (l deadLetter) Publish(ctx context.Context, ev *decode.Event, at time.Time, done func(error)) error {
	return l.PublishDeadLetter(ctx, l.record, ev, at, done)
}

// largeEvent is the most recent event that was so large that it had to be read from Postgres in parts.
type largeEvent struct {
	at   event.Position
	wal  []byte // the complete pgoutput message, or nil if it was not kept
	rest int    // number of bytes of the message not yet received
}

// keepLarge passes one part of an oversized event to Decoder.Abridge, and saves the original bytes for a possible dead letter. Because any role can
// write a 1 GB message, it saves only events that fit the database's share of kafka.max_buffered. That limit does not apply if the operator has
// decided to dead-letter this particular event.
func (s *session) keepLarge(part []byte, rest int) []byte {
	if s.large.rest == 0 { // this is the first part of a new message
		t, _ := s.decoder.Transaction()
		s.large = largeEvent{at: t.Next}
		if size := len(part) + rest; size <= s.options.Limits().Buffered || s.poison.Decided[t.Next] != nil {
			s.large.wal = make([]byte, 0, size)
		}
		s.decoder.KeepCompleteIDs(s.large.wal != nil) // a dead letter is identified by the untruncated event ID
	}
	if s.large.wal != nil {
		s.large.wal = append(s.large.wal, part...)
	}
	s.large.rest = rest
	return s.decoder.Abridge(part, rest)
}
