package downstream

import (
	"context"
	"errors"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
)

// What keeps an event from its broker may also keep its dead letter from the store. If that repeats, the bridge halts at the event, so that a
// person can have the letter stored without it.

// letterTries is how many sessions fail at one dead letter before the bridge halts.
const letterTries = 3

// unstored is the dead letter at which the last sessions have failed.
type unstored struct {
	at       event.Position
	sessions int
}

// letterFailure is the first dead letter that a session could not store.
type letterFailure struct {
	at      event.Position
	cause   error // of the store
	ofEvent error // halts the bridge at the letter's event
}

// storeFailed notes that l is not stored. Any goroutine may call it.
func (s *Session) storeFailed(l *state.Letter, cause error) {
	s.failedLetter.CompareAndSwap(nil, &letterFailure{at: l.Position, cause: cause, ofEvent: publish.Unstored(l, cause)})
}

// withoutPayloads returns save for all letters but those that a person wants without their event.
func (s *Session) withoutPayloads(save func(*state.Letter) bool) func(*state.Letter) bool {
	return func(l *state.Letter) bool {
		whole := save(l)
		if d := s.Poison.Decided[l.Position]; d != nil && d.WithoutPayload {
			l.DropEvent()
			return true
		}
		return whole
	}
}

// noteUnstored counts a session that has ended with err, if a dead letter is the cause. It returns the error to report for the session.
func (s *Session) noteUnstored(ctx context.Context, err error) error {
	f := s.failedLetter.Load()
	if f == nil || s.Store == nil {
		return err
	}
	class := s.Classify(err)
	refusedByKafka := s.letterFailed(err) && class == sink.Poison
	failedInStore := errors.Is(err, f.cause) && !s.letterFailed(err)
	if !refusedByKafka && !failedInStore {
		return err
	}
	if s.unstored.at != f.at {
		s.unstored = unstored{at: f.at}
	}
	s.unstored.sessions++
	switch {
	case s.IsProvisional(err):
		return err
	case class == sink.Fatal: // the bridge stops, and the hint of err may be the better way out
		s.writeNote(ctx, s.NoteOf(f.ofEvent))
		return err
	case s.unstored.sessions >= letterTries:
		return f.ofEvent
	case class == sink.Poison: // Kafka refuses whole batches, so the next session sends this letter alone
		return source.Restart(errors.New("a dead letter is refused: " + f.cause.Error()))
	}
	return err
}
