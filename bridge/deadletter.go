package bridge

import (
	"context"
	"strings"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/route"
	"github.com/walferry/walferry/sink"
)

// DecideDeadLetter stores the operator's decision to dead-letter the event that halted the bridge. If the event is still unpublishable, the next
// session sends its original bytes to kafka.dead_letter_topic. scope extends the decision to other unpublishable events.
func DecideDeadLetter(ctx context.Context, options wiring.Options, at event.Position, scope Scope) (*PoisonNote, error) {
	o := wiring.Open(options)
	if o.Database.Polls() && scope.Until != 0 {
		return nil, hint.Errorf("use --same-reason, or on_poison: dead_letter", "--until-lsn needs the WAL: a polled event has no LSN")
	}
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

// save implements publish.Rules.Save.
func (s *session) save(l *state.Letter) bool {
	l.Where, l.WAL = s.decoder.Where(), s.message.Data
	switch single := s.decoder.Single(l.WAL); {
	case single != nil:
		l.WAL = single
	case s.large.at == l.Position:
		l.WAL, s.large.wal = s.large.wal, nil // nil if the bytes were not kept: an event this large needs its own dead-letter decision
	}
	l.Columns, l.Types = s.decoder.Attributes(l.WAL)
	return l.WAL != nil
}

// SendLetter implements publish.Output. A dead letter is confirmed like any event.
func (s *session) SendLetter(ctx context.Context, l *state.Letter, at time.Time) error {
	if l.Kind == route.Refused {
		s.suspects = nil // the culprit is found
	}
	if err := s.out.publish(ctx, deadLetter{s.sink, s.writer, l}, &decode.Event{Position: l.Position}, at); err != nil {
		return err
	}
	s.deadLetters.Inc()
	s.letterLog.Warn().Stringer("position", l.Position).Str("from", l.Where).Str("kind", string(l.Kind)).Str("reason", l.Reason).
		Str("topic", strings.TrimPrefix(s.letters.Place(), "topic ")).Msg("an event that cannot be published is a dead letter")
	if noted := s.poison.Note; noted != nil && noted.Refused && noted.at == l.Position {
		return s.out.settle(ctx) // or else the next rejected event could abort this Kafka transaction, and replace the note
	}
	return nil
}

// deadLetter is a sink that stores a dead letter in place of the event that it is given.
type deadLetter struct {
	sink.Sink
	writer state.LetterWriter
	letter *state.Letter
}

func (l deadLetter) Publish(ctx context.Context, _ *decode.Event, at time.Time, done func(error)) error {
	return l.writer.Add(ctx, l.Sink, l.letter, at, done)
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
