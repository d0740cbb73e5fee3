package bridge

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/route"
	"github.com/walferry/walferry/sink"
)

// PoisonNote describes an unpublishable event, without its payload or key, and is stored in the checkpoint topic. The bridge writes one when it halts
// at the event. Another is written when the operator decides to dead-letter the event.
type PoisonNote struct {
	Position string    `json:"position"`
	Where    string    `json:"where"`        // outbox table or message prefix
	ID       string    `json:"id,omitempty"` // event ID, truncated to maxNotedID bytes; empty if it cannot be read
	Reason   string    `json:"reason"`
	Time     time.Time `json:"time"` // when the bridge halted or the operator decided, by the writing host's clock
	// XID, if not 0, identifies a transaction that Postgres cannot send from Position onward. See TransactionError.
	XID uint32 `json:"xid,omitempty"`
	// Refused is true if the event is to be dead-lettered and the brokers rejected it again when it was retried in its own batch.
	Refused bool `json:"refused,omitempty"`
	Scope        // which other events the operator's dead-letter decision covers

	at     event.Position // the Position field, parsed
	source int            // as decode.Event.Source
	// kind is set if the event itself is at fault, so that on_poison applies. It is empty for a missing topic, ACL or table column, which would
	// otherwise turn every event into a dead letter.
	kind route.Kind
}

// Poisoned holds the notes from the checkpoint topic about unpublishable events that the bridge has not yet moved past.
type Poisoned struct {
	Note    *PoisonNote                    // the event at which the bridge halted, or nil if no halt is recorded
	Decided map[event.Position]*PoisonNote // events that the operator has decided to dead-letter
	// Unreadable has the keys of all values beside the checkpoint that cannot be read. They have no effect, and are never deleted.
	Unreadable []string

	moved      map[event.Position]bool // those of Decided whose dead letter is stored already
	checkpoint *checkpoint.Checkpoint  // the slot's current checkpoint, or nil if there is none
}

const (
	noteKey = "/poison"
	deadKey = "/dead/" // a dead-letter decision is stored under checkpoint key + deadKey + event position
	// maxNotedID is the maximum size in bytes of the event ID in a PoisonNote. The ID is untrusted input.
	maxNotedID = 100
)

var errNeedsCheckpoints = &hint.Error{
	Reason: "it needs checkpoints, and checkpoint.topic is empty",
	Hint:   "set checkpoint.topic; until then the log of the bridge names the event, and only what writes such events, or the configuration, can be corrected",
}

// ReadPoison reads a slot's notes about unpublishable events from the checkpoint topic. It does not connect to Postgres.
func ReadPoison(ctx context.Context, o wiring.Options) (*Poisoned, error) {
	return readPoison(ctx, wiring.Open(o))
}

func readPoison(ctx context.Context, o database.DB) (*Poisoned, error) {
	if o.Store == nil {
		return nil, errNeedsCheckpoints
	}
	c, values, err := o.ReadProgress(ctx)
	if err != nil || c == nil {
		return &Poisoned{}, err
	}
	p, _ := poisoned(values, o.CheckpointKey(), c.SystemID, c.Progress())
	p.checkpoint = c
	return &p, nil
}

// readHalt returns the PoisonNote of the event at the given position. It fails unless the bridge has halted at that event.
func readHalt(ctx context.Context, o database.DB, at event.Position) (*PoisonNote, error) {
	p, err := readPoison(ctx, o)
	if err != nil {
		return nil, err
	}
	switch c := p.checkpoint; {
	case c == nil:
		return nil, o.NoCheckpoint()
	case at.IsRowName() != o.Database.Polls():
		return nil, hint.Errorf("`walferry dlq show` names the event", "the bridge has not halted before event %s", at)
	case c.SystemID != at.SystemID:
		return nil, hint.Errorf("choose the database with --database", "%s is a position of another cluster: this one has the system identifier %s", at, c.SystemID)
	case c.Progress().Covers(at.CommitLSN, at.Index):
		return nil, hint.Errorf("", "the checkpoint %s is past event %s: it is published, or is a dead letter", c.Progress().Flushed, at)
	case p.Note == nil || p.Note.at != at:
		return nil, hint.Errorf("`walferry run` publishes it; if it halts there, `walferry dlq show` says why", "the bridge has not halted before event %s", at)
	}
	return p.Note, nil
}

// poisoned parses the poison notes in values, the contents of the checkpoint topic. In passed it returns tombstones for notes that are obsolete
// or from another cluster. Deleting a note is safe: at worst, the bridge halts at its event again.
func poisoned(values map[string][]byte, key, systemID string, progress replication.Progress) (p Poisoned, passed map[string][]byte) {
	p.Decided, passed = map[event.Position]*PoisonNote{}, map[string][]byte{}
	p.Unreadable = state.Unreadable(values, key)
	for k, value := range values {
		decision := strings.HasPrefix(k, key+deadKey)
		if k != key+noteKey && !decision {
			continue
		}
		n, moved := readNote(value, strings.TrimPrefix(k, key+deadKey))
		if n == nil {
			p.Unreadable = append(p.Unreadable, k)
			continue
		}
		over := progress.Covers(n.at.CommitLSN, n.at.Index)
		switch {
		case !over: // keep a note until its own event has been passed, regardless of timestamps
		case n.Until != 0:
			over = progress.Flushed >= n.Until
		case n.SameReason:
			over = progress.Last.Time > n.Time.UnixMicro()
		}
		switch {
		case n.at.SystemID != systemID, over:
			passed[k] = nil
		case decision:
			if p.Decided[n.at] = n; moved {
				p.markMoved(n.at)
			}
		default:
			p.Note = n
		}
	}
	slices.Sort(p.Unreadable)
	return p, passed
}

func (p *Poisoned) markMoved(at event.Position) {
	if p.moved == nil {
		p.moved = map[event.Position]bool{}
	}
	p.moved[at] = true
}

// readNote parses a note, and returns nil if it cannot be read. The first form of a decision has its position only in the name of its key. It
// was stored after the dead letter, and names its topic: moved says so.
func readNote(value []byte, name string) (n *PoisonNote, moved bool) {
	var stored struct {
		PoisonNote
		Topic string `json:"topic"`
	}
	err := json.Unmarshal(value, &stored)
	if n, moved = &stored.PoisonNote, stored.Position == "" && stored.Topic != ""; moved {
		n.Position = name
	}
	if err == nil {
		n.at, err = event.ParsePosition(n.Position)
	}
	if err != nil {
		return nil, false
	}
	return n, moved
}

// loadPoison reads the notes about unpublishable events from the checkpoint store and deletes obsolete ones. It also loads the parked keys.
// Call it after session.resume.
func (s *session) loadPoison(ctx context.Context, systemID string) (err error) {
	if s.store == nil {
		return nil
	}
	if err := s.answerRetry(ctx); err != nil {
		return err
	}
	if s.db.ParksKeys() {
		passed := func(l *state.Letter) bool { return delivery.Passed(l, systemID, s.resumed) }
		census, err := delivery.Count(ctx, s.base, passed)
		if err != nil {
			return err
		}
		s.parked = census.Keys
	}
	s.suspects = s.topics.TakeSuspects()
	var passed map[string][]byte
	s.poison, passed = poisoned(s.store.Values(), s.options.CheckpointKey(), systemID, s.resumed)
	s.decisions = s.poison.Decided
	if len(s.poison.Unreadable) > 0 {
		s.log.Warn().Strs("keys", s.poison.Unreadable).Msg("these values in " + s.state.Place() + " cannot be read: they stay there, and have no effect")
	}
	if s.stream != nil && (len(s.poison.Decided) > 0 || slices.ContainsFunc(s.sources, (*config.Routing).MakesDeadLetters)) {
		s.stream.OnLargeMessage(s.keepLarge)
	}
	if len(passed) == 0 {
		return nil
	}
	return s.store.Write(ctx, passed)
}

// stuck reports whether err is about a single event and retrying cannot help. Either the event itself is unpublishable, or its topic is missing or
// not writable.
func stuck(err error) bool {
	if err == nil {
		return false
	}
	_, event := errors.AsType[sink.EventError](err)
	class := classify(err).class
	return class == Poison || event && class == Fatal
}

// poisonOf returns a PoisonNote for the unpublishable event that caused err, or nil if err has another cause.
func (b *Bridge) poisonOf(err error) *PoisonNote {
	if !stuck(err) {
		return nil
	}
	n := &PoisonNote{Time: time.Now().UTC()}
	if e, ok := errors.AsType[*TransactionError](err); ok {
		n.at, n.XID, n.Reason = e.Next, e.XID, e.Err.Error()
		n.Where = fmt.Sprintf("transaction %d, committed %s", e.XID, e.Committed.UTC().Format(time.RFC3339))
	} else if e, ok := errors.AsType[*decode.ContractError](err); ok {
		n.at, n.Where, n.ID, n.Reason, n.source = e.Position, e.Where, e.ID, e.Why(), e.Source
	} else if e, ok := errors.AsType[sink.EventError](err); ok {
		ev := e.Event()
		n.at, n.Where, n.ID, n.Reason, n.source = ev.Position, cmp.Or(ev.Table, b.decode.Where(ev.Source)), ev.ID, e.Why(), ev.Source
	}
	n.Position, n.kind = n.at.String(), publish.KindOf(&b.base, err)
	return n
}

// errDecided ends a session when the brokers reject an event that is to be dead-lettered. A sink publishes nothing after a failure, so a later
// session has to publish the dead letter.
var errDecided = errors.New("the brokers refuse an event that is to become a dead letter")

// notePoison stores a PoisonNote if err is about an unpublishable event. The next session and `walferry dlq show` read the note. It returns
// errDecided if the brokers rejected an event that is to be dead-lettered, and otherwise err.
func (s *session) notePoison(ctx context.Context, err error) error {
	n := s.poisonOf(err)
	if n == nil || s.keeper.Load() == nil && (!s.db.Polls() || s.store == nil) {
		return err
	}
	e, ok := errors.AsType[sink.EventError](err)
	if ok && e.Event().Topic == s.options.Kafka.DeadLetterTopic && !of[*route.PoisonError](err) {
		return err // the dead letter failed; keep the existing note, which says why the original event is unpublishable
	}
	if of[*sink.PublishError](err) && (publish.Diverts(s.sources[n.source], n.kind) || s.covered(n, time.Time{})) {
		n.Refused = s.alone == n.at
		err = fmt.Errorf("%w: %s: %s", errDecided, n.Position, n.Reason)
	}
	n.ID = n.ID[:min(len(n.ID), maxNotedID)]
	noteErr := writeNote(ctx, s.base, noteKey, n)
	if s.unnoted = noteErr != nil; s.unnoted {
		s.log.Warn().Err(noteErr).Msg("the halt could not be noted beside the checkpoint: `walferry dlq show` does not know of it yet")
	}
	return err
}

// writeNote stores n beside the checkpoint. Its key is the checkpoint's key followed by key.
func writeNote(ctx context.Context, o database.DB, key string, n any) error {
	value, _ := json.Marshal(n) // marshaling strings and a time cannot fail
	return state.Put(ctx, o.Store, o.CheckpointKey()+key, value)
}
