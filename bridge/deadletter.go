package bridge

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/kafka"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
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
	switch {
	case n == nil:
		return err
	case s.skipPublished(&n.at):
		return nil
	case !s.becomesDeadLetter(n, t.Committed) || s.sink.Failed() != nil:
		return err
	case s.large.at == n.at:
		if wal = s.large.wal; wal == nil { // the bytes were not kept: an event this large needs its own dead-letter decision
			return err
		}
		s.large.wal = nil
	}
	letter := deadLetter{s.sink.(*kafkasink.Sink), s.letter(n, t.Committed, wal)} // dead letters require the Kafka sink
	if err := s.out.publish(ctx, letter, &decode.Event{Position: n.at}, m.At); err != nil {
		return err
	}
	s.deadLetters.Inc()
	s.letterLog.Warn().Stringer("position", n.at).Str("from", n.Where).Str("reason", n.Reason).Str("topic", s.options.Kafka.DeadLetterTopic).
		Msg("an event that cannot be published is a dead letter")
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

// letter builds the Kafka record of a dead letter. Its value is the raw pgoutput message; its headers give the event's origin and why it failed.
func (s *session) letter(n *PoisonNote, committed time.Time, wal []byte) *kgo.Record {
	r := &kgo.Record{Topic: s.options.Kafka.DeadLetterTopic, Key: []byte(n.Position), Value: wal}
	add := func(name, value string) {
		if value != "" {
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: "walferry-" + name, Value: []byte(value)})
		}
	}
	add("position", n.Position)
	add("database", s.db.Name)
	add("slot", s.db.Slot)
	add("where", n.Where)
	add("reason", n.Reason)
	add("committed", committed.UTC().Format(time.RFC3339Nano))
	if len(n.ID) > maxLetterID {
		add("id-sha256", hashOf([]byte(n.ID)))
	}
	add("id", n.ID[:min(len(n.ID), maxLetterID)])
	if names := s.decoder.ColumnNames(wal); names != nil {
		columns, _ := json.Marshal(names) // marshaling strings cannot fail
		add("columns", string(columns))
	}
	return r
}

// maxLetterID is the maximum size in bytes of a dead letter's event ID header. Any role can write an ID that would exceed the topic's size limit.
const maxLetterID = 1 << 10

// DeadLetters is a set of dead-lettered events, keyed by source (table or message prefix) and the hash of the event ID.
type DeadLetters map[[2]string]bool

func hashOf(id []byte) string {
	sum := sha256.Sum256(id)
	return hex.EncodeToString(sum[:])
}

// Add adds the event in r, a record from the dead-letter topic, to the set. It ignores records without an event ID.
func (d DeadLetters) Add(r *kgo.Record) {
	where, _ := kafka.Header(r, "walferry-where")
	id, ok := kafka.Header(r, "walferry-id")
	hash := hashOf(id)
	if whole, shortened := kafka.Header(r, "walferry-id-sha256"); shortened {
		hash = string(whole)
	}
	if ok {
		d[[2]string{string(where), hash}] = true
	}
}

// Has reports whether the event with this id from outbox table t was dead-lettered.
func (d DeadLetters) Has(t decode.Table, id []byte) bool {
	return len(d) > 0 && d[[2]string{t.Schema + "." + t.Name, hashOf(id)}]
}
