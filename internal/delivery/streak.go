package delivery

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/internal/state"
)

// version is that of the stored forms.
const version = 1

// record is the stored form of a Streak.
type record struct {
	Version int `json:"version"`
	// ID is checkpoint.Checkpoint.Streak of the checkpoints that continue the open ranges.
	ID       string `json:"id"`
	SystemID string `json:"system_id"`
	Timeline uint32 `json:"timeline"`
	Letters  string `json:"letters"` // where the exceptions are
	// Expired is state.Expired at the last Settlement. If more dead letters are gone, the exceptions are not known.
	Expired int64 `json:"expired,omitempty"`
	// Lost is Settlement.Lost of the last Settlement. If another topic is gone, it is not known which rows are delivered.
	Lost []broker.Identity `json:"lost,omitempty"`
	// Reached is a transaction ID below which the bridge has passed all transactions. Later checkpoints of the streak raise it.
	Reached uint64 `json:"reached"`
	// Assumed is the highest Settlement.Assumed that still holds.
	Assumed uint64 `json:"assumed,omitempty"`
	// Stale, while it is above Reached, says that the walsender may ignore an added table. See replication.Server.SkipsAddedTables.
	Stale uint64 `json:"stale,omitempty"`
	// RestartsTotals says that its writer begins new totals when the dead letters move. Releases up to 5ef01bc9 do not, and drop the field.
	RestartsTotals bool                 `json:"restarts_totals,omitempty"`
	Tables         map[string]*streamed `json:"tables"` // by schema.table
}

// streamed says which rows of a table are accounted for.
type streamed struct {
	OID uint32 `json:"oid"`
	// XIDs are the transactions whose rows are settled or dead letters, as soon as the bridge has passed them.
	XIDs ranges `json:"xids"`
	// Checked is a transaction ID below which a command has looked at each row.
	Checked uint64 `json:"checked,omitempty"`
	// Inherited is where XIDs began when the streak was taken over from such a release. Earlier rows may be dead letters in a former place.
	Inherited uint64 `json:"inherited,omitempty"`
}

// Streak records, for each outbox table, the ranges of transactions that were streamed without a break, or that a command has made up for. The writer
// of the checkpoint keeps it. Its exported methods are safe for concurrent use.
type Streak struct {
	key         string
	values      state.Values // that it was loaded from
	index       []checkpoint.Entry
	leftOutRows []byte            // see LeftOutRows
	classes     map[string]string // see Book.Class; nil unless the database is polled
	marked      map[string]bool   // the polled tables whose rows hold the progress
	// lostEvents says that rows which were acknowledged or made dead letters may be lost, although the totals still count them.
	lostEvents bool

	publication string
	looking     sync.Mutex // is held while parts are compared with the catalog

	mu sync.Mutex
	record
	parts      map[uint32]part // by OID; it is replaced, not changed
	unreadable []byte          // what was stored in its place
	encoded    state.Values    // nil after a change
	encodedAt  time.Time
	changed    bool // it differs from what was stored in more than its progress
}

// Load returns the Streak in values, up to their checkpoint. If there is none, it proves nothing.
func Load(db database.DB, values state.Values) *Streak {
	s := &Streak{key: db.CheckpointKey(), values: maps.Clone(values), publication: db.Database.Publication}
	s.index, s.leftOutRows = checkpoint.Index(values, s.key), state.LeftOutKey.In(values, s.key)
	if stored := state.StreakKey.In(values, s.key); json.Unmarshal(stored, &s.record) != nil || !s.valid() {
		s.record, s.unreadable = record{Version: version, Tables: map[string]*streamed{}}, stored
	}
	s.apply(state.SettledKey.In(values, s.key))
	s.inherit()
	s.parts = loadParts(state.PartsKey.In(values, s.key), s.SystemID)
	place := ""
	if letters := db.Letters; letters != nil {
		place = letters.PlaceID()
	}
	switch c, err := checkpoint.Parse(values[s.key]); {
	case err != nil, c.SystemID != s.SystemID, c.Timeline != s.Timeline, place != s.Letters:
		s.Forget(0)
	case c.Streak != s.ID:
		s.Break()
	default:
		s.Reach(c.Snapshot)
	}
	s.lostEvents = place != s.Letters
	s.Letters = place
	return s
}

// LettersMoved reports whether the dead letters had another place when the streak was stored. The totals must then begin anew, because they count
// letters that are out of sight.
func (s *Streak) LettersMoved() bool { return s.lostEvents }

// inherit notes for which rows the totals of an earlier release prove nothing.
func (r *record) inherit() {
	if r.RestartsTotals {
		return
	}
	r.RestartsTotals = true
	for _, t := range r.Tables {
		t.Inherited = r.Reached
		if len(t.XIDs) > 0 {
			t.Inherited = t.XIDs[0]
		}
	}
}

func (r *record) valid() bool {
	for _, t := range r.Tables {
		if t == nil || !slices.IsSorted(t.XIDs) {
			return false
		}
	}
	return r.Version == version && r.ID != "" && r.Tables != nil
}

// Resume is Load for the next writer of the checkpoint. It keeps only what holds on this server: after a promotion or a restore, transaction IDs
// are used again.
func Resume(db database.DB, values state.Values, server checkpoint.ServerState) *Streak {
	s := Load(db, values)
	s.SystemID, s.Timeline = server.SystemID, server.Timelines.Current()
	s.parts = loadParts(state.PartsKey.In(values, s.key), s.SystemID)
	c, err := checkpoint.Parse(values[s.key])
	if err != nil {
		return s
	}
	s.index = slices.DeleteFunc(append(s.index, *c), func(e checkpoint.Entry) bool { return !e.On(server.SystemID, server.Timelines) })
	switch shared, err := c.CommonHistory(server); {
	case err != nil:
		s.Forget(0)
	case c.Timeline != s.Timeline:
		s.Reached = min(s.Reached, EndedBefore(s.index, shared))
		s.Assumed = min(s.Assumed, s.Reached)
		s.edit(func(t *streamed) { t.Checked = min(t.Checked, s.Reached) })
	}
	return s
}

// EndedBefore returns a transaction ID below which all transactions had ended before an LSN, or 0 if no entry tells.
func EndedBefore(entries []checkpoint.Entry, lsn event.LSN) uint64 {
	for _, e := range slices.Backward(entries) {
		if e.Pos <= lsn && e.Snapshot != "" {
			return oldest(e.Snapshot)
		}
	}
	return 0
}

// oldest returns the xmin of a snapshot, or 0.
func oldest(snapshot string) uint64 {
	if xmin, _, ok := table.SnapshotLimits(snapshot); ok {
		return xmin
	}
	return 0
}

// edit changes each table. The streak gets a new ID, so that nothing counts that was settled with the old one.
func (s *Streak) edit(change func(*streamed)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.Tables {
		change(t)
	}
	s.ID, s.encoded, s.changed = rand.Text()[:13], nil, true
}

// Reach notes that the bridge has passed all that a snapshot sees.
func (s *Streak) Reach(snapshot string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Reached = max(s.Reached, oldest(snapshot))
}

// Break ends the open ranges where the bridge stands, because it may not get what follows.
func (s *Streak) Break() {
	s.edit(func(t *streamed) { t.XIDs.set(max(s.Reached, t.Checked), forever, false) })
}

// Forget withdraws the proof for all transactions from one on.
func (s *Streak) Forget(from uint64) {
	s.edit(func(t *streamed) {
		t.XIDs.set(from, forever, false)
		t.Checked = min(t.Checked, from)
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Reached = min(s.Reached, from)
	s.Assumed = min(s.Assumed, from)
}

// Skipped withdraws the proof for a transaction that the bridge has not passed, and for all later ones: its savepoints may have any later ID.
func (s *Streak) Skipped(xid uint32) {
	s.edit(func(t *streamed) { t.XIDs.set(s.Reached+uint64(max(0, int32(xid-uint32(s.Reached)))), forever, false) })
}

// Recovered notes that all rows from transaction since on that a snapshot sees are accounted for. If seamless is true, the slot sends all others.
// If waiting is not 0, the slot has yet to send some rows from that transaction on.
func (s *Streak) Recovered(since uint64, snapshot string, seamless bool, waiting uint64) {
	to := oldest(snapshot)
	done := min(to, cmp.Or(waiting, to))
	if seamless {
		to = forever
	}
	s.edit(func(t *streamed) {
		t.XIDs.set(since, to, true)
		if since == 0 {
			t.Checked = done
		}
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Reached = max(s.Reached, done)
	if _, xmax, ok := table.SnapshotLimits(snapshot); ok && seamless { // the slot is new, and so is its walsender
		s.endIgnoring(oldest(snapshot), func(c change) change { return change{By: c.By, Until: xmax} })
	}
}

// Changed reports whether the streak must be written even if the bridge makes no progress.
func (s *Streak) Changed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.changed
}

// Beside implements checkpoint.Keeper.Beside. The stored value changes at most once a minute while all is well.
func (s *Streak) Beside(c *checkpoint.Checkpoint) state.Values {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.Streak, s.changed = s.ID, false
	if s.encoded == nil || c.Time.Sub(s.encodedAt) >= time.Minute {
		s.Reached = max(s.Reached, oldest(c.Snapshot))
		value, _ := json.Marshal(&s.record) // marshaling strings and numbers cannot fail
		s.encoded, s.encodedAt = state.Values{state.StreakKey.Of(s.key): value}, c.Time
		if len(s.parts) > 0 {
			s.encoded[state.PartsKey.Of(s.key)], _ = json.Marshal(storedParts{version, s.SystemID, s.parts})
		}
		if s.unreadable != nil {
			s.encoded[state.AsideKey(s.unreadable).Of(s.key)] = s.unreadable
		}
	}
	return s.encoded
}
