package downstream

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
)

// LoadPoison reads the notes about unpublishable events from the checkpoint store and deletes obsolete ones. It also loads the parked keys.
// resumed is what earlier sessions have published.
func (s *Session) LoadPoison(ctx context.Context, systemID string, resumed replication.Progress) (err error) {
	if s.Store == nil {
		return nil
	}
	if err := s.answerRetry(ctx); err != nil {
		return err
	}
	if s.DB.Database.ParksKeys() {
		passed := func(l *state.Letter) bool { return delivery.Passed(l, systemID, resumed) }
		counts, err := delivery.Count(ctx, s.DB, passed)
		if err != nil {
			return err
		}
		s.Parked = counts.Keys
	}
	s.suspects = s.topics.TakeSuspects()
	var passed map[string][]byte
	s.Poison, passed = halt.Parse(s.Store.Values(), s.DB.CheckpointKey(), systemID, resumed)
	s.decisions = s.Poison.Decided
	if len(s.Poison.Unreadable) > 0 {
		s.DB.Log.Warn().Strs("keys", s.Poison.Unreadable).Msg("these values in " + s.DB.Store.Place() + " cannot be read: they stay there, and have no effect")
	}
	if len(passed) == 0 {
		return nil
	}
	return s.Store.Write(ctx, passed)
}

// MakesLetters reports whether an event of the session may become a dead letter. Call it when the sink is open.
func (s *Session) MakesLetters() bool {
	_, givesUpInPlace := s.Sink.(broker.Parker)
	byDecision := givesUpInPlace || len(s.Poison.Decided) > 0
	byPolicy := slices.ContainsFunc(s.sources, (*config.Routing).MakesDeadLetters)
	return s.Store != nil && (byDecision || byPolicy)
}

// IsDecided reports whether the operator wants a dead letter of the event that has caused an error. committed is the time of its commit.
func (s *Session) IsDecided(cause error, committed time.Time) bool {
	n := s.NoteOf(cause)
	return n != nil && halt.Covers(s.Notes(), n, committed)
}

// errDecided ends a session when the brokers reject an event that is to be dead-lettered. A sink publishes nothing after a failure, so a later
// session has to publish the dead letter.
var errDecided = source.Restart(errors.New("the brokers refuse an event that is to become a dead letter"))

// NotePoison stores a note if err is about an unpublishable event. The next session and `walferry dlq show` read the note. It returns
// errDecided if the brokers rejected an event that is to be dead-lettered, and otherwise err. waiting is since when the first undelivered event
// has waited, or zero.
func (s *Session) NotePoison(ctx context.Context, err error, waiting time.Time) error {
	s.waiting = waiting.UTC()
	err = s.continueSearch(ctx, err)
	err = s.noteUnstored(ctx, err)
	n := s.NoteOf(err)
	if n == nil || s.Store == nil || s.IsProvisional(err) {
		return err
	}
	if s.letterFailed(err) {
		return err // keep the existing note, which says why the original event is unpublishable
	}
	if before := s.Poison.Note; before != nil && before.Position == n.Position {
		if !before.Waiting.IsZero() {
			n.Waiting = before.Waiting // a row does not tell a later session its age
			s.waiting = before.Waiting
		}
		if n.XID != 0 {
			n.Time = before.Time // the halt at a transaction has not ended in between
		}
	}
	cause := halt.CauseOf(n)
	refusedByBroker := match.Of[*sink.PublishError](err)
	byPolicy := refusedByBroker && publish.Diverts(s.sources[cause.Source], cause.Kind)
	byDecision := refusedByBroker && halt.Covers(&s.Poison, n, time.Time{})
	if byPolicy || byDecision {
		n.Refused = s.alone == cause.At
		err = fmt.Errorf("%w: %s: %s", errDecided, n.Position, n.Reason)
	}
	s.writeNote(ctx, n)
	return err
}

func (s *Session) writeNote(ctx context.Context, n *halt.PoisonNote) {
	n.ID = n.ID[:min(len(n.ID), halt.MaxID)]
	noteErr := halt.Write(ctx, s.DB, state.HaltKey, n)
	s.Unnoted = noteErr != nil
	if s.Unnoted {
		s.DB.Log.Warn().Err(noteErr).Msg("the halt could not be noted beside the checkpoint: `walferry dlq show` does not know of it yet")
	}
}
