package outlet

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/delivery/halt"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/route"
)

// failing is what the sink has last told broker.Config.Failing. Such an event holds up the source, and walferry may not skip it by itself.
// So it gets a note like that of a halt, and a person can decide.
type failing struct {
	last atomic.Pointer[broker.Failure]
	told chan struct{}
}

func (f *failing) tell(failure *broker.Failure) {
	f.last.Store(failure)
	wait.Wake(f.told)
}

var errGivenUp = source.Restart(errors.New("an event that keeps failing is to become a dead letter"))

// followFailures keeps the note of a failing event up to date until ctx ends. It ends the session once a person has decided on the event.
func (s *Session) followFailures(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.failing.told:
		}
		decided, err := s.noteFailure(ctx, s.failing.last.Load())
		if err != nil {
			s.DB.Log.Debug().Err(err).Msg("the note of a failing event cannot be updated")
		} else if decided {
			return errGivenUp
		}
	}
}

// noteFailure stores the note of a failure, or deletes it if f is nil.
func (s *Session) noteFailure(ctx context.Context, f *broker.Failure) (decided bool, err error) {
	stored, err := halt.Read(ctx, s.DB)
	switch {
	case err != nil:
		return false, err
	case f == nil && stored.Note != nil && stored.Note.Unproven:
		return false, state.Put(ctx, s.DB.Store, state.HaltKey.Of(s.DB.CheckpointKey()), nil)
	case f == nil:
		return false, nil
	}
	n := s.unproven(refusal(f.EventRef, f.Reason))
	if stored.Note == nil || stored.Note.Position != n.Position || !stored.Note.Unproven {
		s.logUnproven(n)
		return false, halt.Write(ctx, s.DB, state.HaltKey, n)
	}
	return halt.Covers(stored, stored.Note, f.Committed), nil
}

func refusal(ref route.EventRef, reason string) error {
	return &route.PoisonError{EventRef: ref, Kind: route.Refused, Reason: reason}
}

// unproven returns the note of an event that may be the cause of failures.
func (s *Session) unproven(cause error) *halt.PoisonNote {
	n := halt.NoteOf(&s.DB, s.where, cause)
	n.ID, n.Unproven = n.ID[:min(len(n.ID), halt.MaxID)], true
	return n
}

func (s *Session) logUnproven(n *halt.PoisonNote) {
	s.DB.Log.Warn().Str("position", n.Position).Str("reason", n.Reason).
		Str("hint", "if the event is at fault, `walferry dlq show` has the command that makes it a dead letter").
		Msg("one event keeps failing: " + halt.WhyUnproven)
}
