package downstream

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/route"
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

// stuck reports whether err is about a single event and retrying cannot help. Either the event itself is unpublishable, or its topic is missing or
// not writable.
func (o *Outlet) stuck(err error) bool {
	if err == nil {
		return false
	}
	_, ofEvent := errors.AsType[sink.EventError](err)
	class := o.Classify(err)
	return class == sink.Poison || (ofEvent && class == sink.Fatal)
}

// NoteOf returns the note about the unpublishable event that caused err, or nil if err has another cause.
func (o *Outlet) NoteOf(err error) *halt.PoisonNote {
	if !o.stuck(err) {
		return nil
	}
	n := halt.NoteOf(&o.DB, o.where, err)
	n.NotDiverted = o.whyNotDiverted(n, err)
	n.Waiting = o.waiting
	return n
}

// whyNotDiverted says why the event of n cannot become a dead letter, or has not in spite of its policy, or returns "".
func (o *Outlet) whyNotDiverted(n *halt.PoisonNote, err error) string {
	unsaved, _ := errors.AsType[*publish.UnsavedError](err)
	switch cause := halt.CauseOf(n); {
	case unsaved != nil && unsaved.Store != nil:
		return "its dead letter cannot be stored (" + unsaved.Store.Error() + ")"
	case unsaved != nil:
		return fmt.Sprintf("it is larger than sink.max_buffered (%s), which limits dead letters", humanize.IBytes(uint64(database.MaxLetter(o.DB.Settings))))
	case o.letterFailed(err), n.XID != 0:
	case cause.Kind == "" && o.sources[cause.Source].OnPoison == config.DeadLetter:
		return "on_poison does not apply, because the cause may be in the configuration, the table or the broker, and then affects other events too"
	}
	return ""
}

// letterFailed reports whether err is about the place of dead letters, and not about an event.
func (o *Outlet) letterFailed(err error) bool {
	e, ok := errors.AsType[sink.EventError](err)
	return ok && e.Event().Topic == o.DB.Kafka.DeadLetterTopic && !match.Of[*route.PoisonError](err)
}

// Decided reports whether values have a new decision or request of the operator, or say that the source has passed the event of n.
func (o *Outlet) Decided(values state.Values, n *halt.PoisonNote) bool {
	news, readable := halt.News(o.DB, values, o.decisions, n)
	return readable && (news || o.retryRequested(values))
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
