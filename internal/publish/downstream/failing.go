package downstream

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
)

// failing is what the sink has last told broker.Config.Failing. Such an event holds up the source, and walferry may not skip it by itself.
// So it gets a note like that of a halt, and a person can decide.
type failing struct {
	last atomic.Pointer[broker.Failure] // nil while no event keeps failing
	told chan struct{}                  // wakes followFailures after each change of last
}

func (f *failing) tell(failure *broker.Failure) {
	f.last.Store(failure)
	wait.Wake(f.told)
}

var errGivenUp = source.Restart(errors.New("an event that keeps failing is to become a dead letter"))

// An event gets its note if it still fails after firstLook. The store is then read for a decision, with pauses that grow to lastLook.
const (
	firstLook = time.Second
	lastLook  = 4 * time.Second
)

// is reports whether the event of failure still fails.
func (f *failing) is(failure *broker.Failure) bool {
	last := f.last.Load()
	return last != nil && last.Position == failure.Position
}

// lasts reports whether the event of failure still fails after a pause. It returns as soon as that is over, or ctx ends.
func (f *failing) lasts(ctx context.Context, failure *broker.Failure, pause time.Duration) bool {
	timer := time.NewTimer(pause)
	defer timer.Stop()
	for f.is(failure) {
		select {
		case <-timer.C:
			return true
		case <-ctx.Done():
			return false
		case <-f.told:
		}
	}
	wait.Wake(f.told) // another event may fail now
	return false
}

// followFailures keeps the note of a failing event up to date until ctx ends. If a person gives the event up and the sink cannot
// replace it with its dead letter, it ends the session, and the next one stores the letter.
func (s *Session) followFailures(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.failing.told:
		}
		if f := s.failing.last.Load(); f != nil && s.Store != nil && s.followFailure(ctx, f) {
			return errGivenUp
		}
	}
}

// followFailure keeps the note of one event for as long as that fails. It carries out a person's decision, or reports that this needs a new session.
func (s *Session) followFailure(ctx context.Context, f *broker.Failure) (needsSession bool) {
	pause := firstLook
	for s.failing.lasts(ctx, f, pause) {
		decided, err := s.noteFailure(ctx, f)
		switch {
		case err != nil:
			s.DB.Log.Debug().Err(err).Msg("the note of a failing event cannot be stored")
		case decided == nil:
		case f.GiveUp == nil:
			return true
		default:
			s.adoptDecisions(decided)
			f.GiveUp()
		}
		pause = min(2*pause, lastLook)
	}
	mayBeNoted := pause > firstLook
	if !mayBeNoted || ctx.Err() != nil {
		return false
	}
	s.showFailing("")
	if err := s.deleteFailure(ctx, f); err != nil {
		s.DB.Log.Debug().Err(err).Msg("the note of an event that has passed cannot be deleted")
	}
	return false
}

// noteFailure stores the note of a failure, unless it is there. It returns the stored notes if they have a decision on the event, and otherwise nil.
func (s *Session) noteFailure(ctx context.Context, f *broker.Failure) (decided *halt.Poisoned, err error) {
	stored, err := halt.Read(ctx, s.DB)
	if err != nil || !s.failing.is(f) { // the store may have been away together with the broker
		return nil, err
	}
	n := s.unproven(refusal(f.EventRef, f.Reason))
	if !isNoteOf(stored.Note, f) {
		if err := halt.Write(ctx, s.DB, state.HaltKey, n); err != nil {
			return nil, err
		}
		s.logUnproven(n)
		stored.Note = n
	}
	s.showFailing(n.Position)
	if !halt.Covers(stored, stored.Note, f.Committed) {
		return nil, nil
	}
	return stored, nil
}

// adoptDecisions applies the stored decisions to the rest of the session, if one of them is new. It may cover more events than the failing one.
func (s *Session) adoptDecisions(stored *halt.Poisoned) {
	known := s.Notes().Decided
	for at, d := range stored.Decided {
		if before := known[at]; before != nil && before.Time.Equal(d.Time) {
			continue
		}
		if s.BeforeDecision != nil {
			s.BeforeDecision()
		}
		s.adopted.Store(&halt.Poisoned{Decided: stored.Decided})
		return
	}
}

// Notes returns the notes that are in effect: Poison, or the decisions that the session has adopted since. Any goroutine may call it.
func (s *Session) Notes() *halt.Poisoned { return cmp.Or(s.adopted.Load(), &s.Poison) }

// deleteFailure deletes the note of a failure, if it is there.
func (s *Session) deleteFailure(ctx context.Context, f *broker.Failure) error {
	stored, err := halt.Read(ctx, s.DB)
	if err != nil || !isNoteOf(stored.Note, f) {
		return err
	}
	return state.Put(ctx, s.DB.Store, state.HaltKey.Of(s.DB.CheckpointKey()), nil)
}

func isNoteOf(n *halt.PoisonNote, f *broker.Failure) bool {
	return n != nil && n.Unproven && halt.CauseOf(n).At == f.Position
}

func refusal(ref route.EventRef, reason string) error {
	return &route.PoisonError{EventRef: ref, Kind: route.Refused, Reason: reason}
}

// unproven returns the note of an event that may be the cause of failures.
func (s *Session) unproven(cause error) *halt.PoisonNote {
	n := halt.NoteOf(&s.DB, s.where, cause)
	n.ID = n.ID[:min(len(n.ID), halt.MaxID)]
	n.Unproven = true
	return n
}

func (s *Session) logUnproven(n *halt.PoisonNote) {
	s.DB.Log.Warn().Str("position", n.Position).Str("reason", n.Reason).
		Str("hint", "if the event is at fault, `walferry dlq show` has the command that makes it a dead letter").
		Msg("one event keeps failing: " + halt.WhyUnproven)
}
