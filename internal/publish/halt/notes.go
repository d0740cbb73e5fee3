// Package halt has the stored notes about events that cannot be published, and the decisions of people about them. It also has the note
// about any other stop.
package halt

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// PoisonNote describes an unpublishable event, without its payload or key, and is stored beside the checkpoint. The bridge writes one when it halts
// at the event. Another is written when the operator decides to dead-letter the event.
type PoisonNote struct {
	Position string    `json:"position"`
	Where    string    `json:"where"`            // outbox table or message prefix
	ID       string    `json:"id,omitempty"`     // event ID, truncated to MaxID bytes; empty if it cannot be read
	Column   string    `json:"column,omitempty"` // that is at fault, if it is known
	Reason   string    `json:"reason"`
	Time     time.Time `json:"time"` // when the bridge halted or the operator decided, by the writing host's clock
	// Waiting is since when the event has waited: the time of its commit, or with polling that of the last poll before. It may be zero.
	Waiting time.Time `json:"waiting_since,omitzero"`
	// NotDiverted says why the event has not become a dead letter by on_poison, or cannot.
	NotDiverted string `json:"not_diverted,omitempty"`
	// Unproven is true if the bridge has not halted, but keeps failing at the event. See WhyUnproven.
	Unproven bool `json:"unproven,omitempty"`
	// WithoutPayload is true if a dead letter cannot hold the event, because that is too large or the store has failed. In a decision, it is the
	// permission to store the letter without the event.
	WithoutPayload bool `json:"without_payload,omitempty"`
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

// WhyUnproven explains PoisonNote.Unproven.
const WhyUnproven = "walferry keeps trying, because the cause may also be an outage"

// Poisoned holds the stored notes about unpublishable events that the bridge has not yet moved past.
type Poisoned struct {
	Note    *PoisonNote                    // the event at which the bridge halted, or nil if no halt is recorded
	Decided map[event.Position]*PoisonNote // events that the operator has decided to dead-letter
	// Unreadable has the keys of all values beside the checkpoint that cannot be read. They have no effect, and are never deleted.
	Unreadable []string

	moved      map[event.Position]bool // those of Decided whose dead letter is stored already
	checkpoint *checkpoint.Checkpoint  // the slot's current checkpoint, or nil if there is none
}

// MaxID is the maximum size in bytes of the event ID in a PoisonNote. The ID is untrusted input.
const MaxID = 100

// ErrNeedsCheckpoints is the error of a command about halts, if the configuration has no store.
var ErrNeedsCheckpoints = &hint.Error{
	Reason: "it needs checkpoints, and checkpoint.topic is empty",
	Hint:   "set checkpoint.topic; until then the log of the bridge names the event, and only what writes such events, or the configuration, can be corrected",
}

// Read reads the notes about unpublishable events from the store. It does not connect to Postgres.
func Read(ctx context.Context, db database.DB) (*Poisoned, error) {
	if db.Store == nil {
		return nil, ErrNeedsCheckpoints
	}
	c, values, err := db.ReadProgress(ctx)
	if err != nil || c == nil {
		return &Poisoned{}, err
	}
	p, _ := Parse(values, db.CheckpointKey(), c.SystemID, c.Progress())
	p.checkpoint = c
	return &p, nil
}

// Parse parses the poison notes among the stored values. In passed it returns tombstones for notes that are obsolete
// or from another cluster. Deleting a note is safe: at worst, the bridge halts at its event again.
func Parse(values map[string][]byte, key, systemID string, progress replication.Progress) (p Poisoned, passed map[string][]byte) {
	p.Decided = map[event.Position]*PoisonNote{}
	passed = map[string][]byte{}
	p.Unreadable = state.Unreadable(values, key)
	if state.StopKey.In(values, key) != nil { // a session that has come so far outdates it
		passed[state.StopKey.Of(key)] = nil
	}
	for k, value := range values {
		position, decision := state.Decisions.Name(k, key)
		if k != state.HaltKey.Of(key) && !decision {
			continue
		}
		n, moved := readNote(value, position)
		if n == nil {
			p.Unreadable = append(p.Unreadable, k)
			continue
		}
		switch {
		case n.at.SystemID != systemID, n.isPassed(progress):
			passed[k] = nil
		case decision:
			p.Decided[n.at] = n
			if moved {
				p.markMoved(n.at)
			}
		default:
			p.Note = n
		}
	}
	slices.Sort(p.Unreadable)
	return p, passed
}

// isPassed reports whether the bridge has passed the event of n, and all other events in its Scope.
func (n *PoisonNote) isPassed(progress replication.Progress) bool {
	switch {
	case !progress.Covers(n.at.CommitLSN, n.at.Index):
		return false
	case n.Until != 0:
		return progress.Flushed >= n.Until
	case n.SameReason:
		return progress.Last.Time > n.Time.UnixMicro()
	}
	return true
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
	n = &stored.PoisonNote
	moved = stored.Position == "" && stored.Topic != ""
	if moved {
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

// Write stores n beside the checkpoint.
func Write(ctx context.Context, db database.DB, key state.Key, n any) error {
	value, _ := json.Marshal(n) // marshaling strings and a time cannot fail
	return state.Put(ctx, db.Store, key.Of(db.CheckpointKey()), value)
}

// isAboutMessage reports whether the event of n is a logical message. See decode.Config.Where.
func (n *PoisonNote) isAboutMessage() bool { return strings.HasPrefix(n.Where, "logical message ") }

// hasReasonOf reports whether two notes are about events of one source that fail for the same kind of reason.
func (n *PoisonNote) hasReasonOf(other *PoisonNote) bool {
	return n.Where == other.Where && WithoutDetails(n.Reason) == WithoutDetails(other.Reason)
}
