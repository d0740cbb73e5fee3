package downstream

import (
	"context"
	"strings"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
)

// Send implements publish.Output. If an earlier session failed at ev or with its batch, it is sent in a batch of its own. Brokers reject whole
// batches, so only this retry proves that ev is at fault.
func (s *Session) Send(ctx context.Context, ev *decode.Event, at time.Time) error {
	s.attempt.note(ev)
	n := s.Poison.Note
	noted := s.isNoted(ev.Position)
	refusedAlone := noted && n.Refused
	givenUp := noted && n.Unproven && halt.Covers(&s.Poison, n, ev.Committed)
	haltedHere := noted && !n.Unproven
	switch {
	case s.attempt.control != nil:
		return s.sendControl(ctx, ev, at)
	case refusedAlone, givenUp:
		return refusal(route.Ref(ev, ""), n.Reason)
	case s.search.suspects(ev.Position):
		return s.sendSuspect(ctx, ev, at)
	case haltedHere, s.suspects[ev.Position]:
		return s.sendAlone(ctx, ev, at)
	case s.search.careful:
		return s.sendCarefully(ctx, ev, at)
	}
	return s.feed.Publish(ctx, s.Publisher.Traced(s.Sink), ev, at)
}

// isNoted reports whether an earlier session has left a note about the event at a position.
func (s *Session) isNoted(at event.Position) bool {
	return s.Poison.Note != nil && halt.CauseOf(s.Poison.Note).At == at
}

// sendAlone sends an event after all earlier ones are acknowledged, and waits for its own acknowledgement.
func (s *Session) sendAlone(ctx context.Context, ev *decode.Event, at time.Time) error {
	s.alone = ev.Position
	if err := s.feed.AwaitAcks(ctx); err != nil {
		return err
	}
	if err := s.feed.Publish(ctx, s.Publisher.Traced(s.Sink), ev, at); err != nil {
		return err
	}
	err := s.feed.AwaitAcks(ctx)
	if err != nil {
		s.attempt.single = new(route.Ref(ev, ""))
	}
	return err
}

// AwaitAcks implements publish.Output.
func (s *Session) AwaitAcks(ctx context.Context) error {
	if s.Sink == nil || s.feed.Atomic() {
		return nil
	}
	return s.feed.AwaitAcks(ctx)
}

// Failed implements publish.Output. A session that only skips a transaction has no sink.
func (s *Session) Failed() error {
	if s.Sink == nil {
		return nil
	}
	return s.Sink.Failed()
}

// SendLetter implements publish.Output. A dead letter is confirmed like any event.
func (s *Session) SendLetter(ctx context.Context, l *state.Letter, at time.Time) error {
	if s.attempt.control != nil {
		return s.feed.Publish(ctx, held{s.Sink}, &decode.Event{Position: l.Position}, at)
	}
	if l.Kind == route.Refused {
		s.suspects = nil // the culprit is found
	}
	if err := s.addLetter(ctx, l, at); err != nil {
		return err
	}
	s.reportLetter(l)
	endedConnections := s.search.suspects(l.Position)
	if endedConnections {
		s.showFailing("")
	}
	failedAtBroker := s.isNoted(l.Position) && (s.Poison.Note.Refused || s.Poison.Note.Unproven)
	if failedAtBroker || endedConnections {
		return s.feed.AwaitAcks(ctx) // or else the next rejected event could abort this Kafka transaction, and replace the note
	}
	return nil
}

// reportLetter counts and logs a new dead letter. Any goroutine may call it.
func (s *Session) reportLetter(l *state.Letter) {
	s.Monitor.DeadLetters.Inc()
	s.letterLog.Warn().Stringer("position", l.Position).Str("from", l.Where).Str("kind", string(l.Kind)).Str("reason", l.Reason).
		Str("column", l.Column).
		Str("topic", strings.TrimPrefix(s.DB.Letters.Place(), "topic ")).Msg("an event that cannot be published is a dead letter")
}

// addLetter gives l to the writer. A letter that has failed before shares its batch with no other.
func (s *Session) addLetter(ctx context.Context, l *state.Letter, at time.Time) error {
	alone := s.unstored.at == l.Position
	if alone {
		if err := s.feed.AwaitAcks(ctx); err != nil {
			return err
		}
	}
	err := s.feed.Publish(ctx, deadLetter{s.Sink, s, l}, &decode.Event{Position: l.Position}, at)
	if err == nil && alone {
		err = s.feed.AwaitAcks(ctx)
	}
	return err
}

// deadLetter is a sink that stores a dead letter in place of the event that it is given.
type deadLetter struct {
	sink.Sink
	session *Session
	letter  *state.Letter
}

func (l deadLetter) Publish(ctx context.Context, _ *decode.Event, at time.Time, done func(error)) error {
	s := l.session
	described := *l.letter // the callback must not keep the event in memory
	described.WAL = nil
	err := s.writer.Add(ctx, l.Sink, l.letter, at, func(err error) {
		if s.letterFailed(err) {
			s.storeFailed(&described, err)
		}
		done(err)
	})
	if err != nil && ctx.Err() == nil && l.Failed() == nil {
		s.storeFailed(l.letter, err)
	}
	return err
}
