package delivery

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// version is the version of the values that this package stores.
const version = 1

// streakRecord is the stored form of a Streak.
type streakRecord struct {
	Version int `json:"version"`
	// ID ties checkpoints and settlements to this record. A checkpoint extends the open ranges only if its field Streak
	// has this ID, and a stored Settlement counts only with this ID. Streak.edit chooses a new ID.
	ID string `json:"id"`
	// SystemID identifies the Postgres cluster whose transaction IDs the record has.
	SystemID string `json:"system_id"`
	// Timeline is the timeline of that cluster. Another timeline may use the same IDs for other transactions.
	Timeline uint32 `json:"timeline"`
	// Letters identifies the place of the dead letters, or is "" if there is none. The ranges prove nothing without the
	// letters, which are their exceptions.
	Letters string `json:"letters"`
	// Expired is the result of state.Expired at the last Settlement. Any other result means that dead letters have been
	// deleted since, so that the exceptions are no longer known.
	Expired int64 `json:"expired,omitempty"`
	// Lost has the deleted topics that the last Settlement has taken into account. Any other topic that is gone casts
	// doubt on the rows that can have gone to it.
	Lost []broker.Identity `json:"lost,omitempty"`
	// Reached is a transaction ID below which the bridge has passed all transactions. The stored value may lag, so Load
	// raises it to the checkpoint's snapshot.
	Reached uint64 `json:"reached"`
	// Assumed is the highest Settlement.Assumed that still holds, or 0.
	Assumed uint64 `json:"assumed,omitempty"`
	// Stale is 0 unless the walsender may skip a table that was added to the publication: see
	// replication.Server.SkipsAddedTables. A walsender that starts when Reached is at least Stale sends the table
	// again.
	Stale uint64 `json:"stale,omitempty"`
	// RestartsTotals is true if the writer of the record begins new totals when the dead letters move. Releases up to
	// 0.4.0 do not, and they drop the field.
	RestartsTotals bool `json:"restarts_totals,omitempty"`
	// Lineage is random, and stays when ID changes. Releases up to 0.6.0 drop it, and so reveal that they have led.
	Lineage string `json:"lineage,omitempty"`
	// Tables has the ranges of each outbox table, by schema.table. No entry is nil. The streak proves nothing for a
	// table without an entry.
	Tables map[string]*tableStreak `json:"tables"`
}

// tableStreak is the streak of one outbox table.
type tableStreak struct {
	// OID identifies the table. The ranges do not hold for another table that takes its name.
	OID uint32 `json:"oid"`
	// Replaces is true if another table had the name before. A Settlement without OIDs may be about that one.
	Replaces bool `json:"replaces,omitempty"`
	// XIDs are the transactions whose rows are accounted for as soon as the bridge has passed them. While the table is
	// streamed, the last range is open, and so contains future transactions too. The rows of all other transactions are
	// Unknown.
	XIDs ranges `json:"xids"`
	// Checked is a transaction ID below which a command has looked at each row, or 0. A transaction below Checked that
	// is not in XIDs may have an owed row.
	Checked uint64 `json:"checked,omitempty"`
	// Inherited is where XIDs began when the streak was taken over from a release without RestartsTotals, or 0. Earlier
	// rows may be dead letters in a former place, although the totals count them.
	Inherited uint64 `json:"inherited,omitempty"`
	// OwesLost is true if the last Settlement has left rows owed that a deleted topic may have had. The totals count
	// them, and they need not be below Checked.
	OwesLost bool `json:"owes_lost,omitempty"`
}

// Streak records, for each outbox table, the ranges of transactions that were streamed without a break, or whose rows a
// command has accounted for.
//
// Follow opens a range, and Reach notes how far the bridge has come in it. Break and Skipped end the range, Forget
// takes ranges back, and Recovered or a Settlement fills the holes between them.
//
// Only the writer of the checkpoint stores the Streak, by Beside. Any other command works on its own copy, and stores
// its result as a Settlement. The exported methods are safe for concurrent use.
type Streak struct {
	// key is the key of the checkpoint, from which the keys of the other stored values are derived.
	key string
	// values are the stored values that the Streak was loaded from.
	values state.Values
	// index has earlier checkpoints, oldest first. Their snapshots translate a time or an LSN into transaction IDs.
	index []checkpoint.Entry
	// leftOutRows is the stored form of the LeftOutRows, or nil if there are none.
	leftOutRows []byte
	// classes has the SQL expression for the class of a row, by schema.table. It is nil unless the database is polled.
	classes map[string]string
	// marked is true for each polled table whose rows are updated to mark them as sent.
	marked map[string]bool
	// lostEvents is true if acknowledged events or dead letters may be lost, although the totals still count them.
	lostEvents bool

	// publication is the name of the slot's publication.
	publication string
	// looking is held while the parts are compared with the catalog. It is taken before mu.
	looking sync.Mutex

	// mu guards the fields below. Evidence reads them without mu, so nothing else may change the Streak that Evidence has.
	mu sync.Mutex
	streakRecord
	// parts has each part as the catalog last showed it, by OID. The map is replaced and never changed, so a reader may
	// keep it after releasing mu.
	parts map[uint32]part
	// suspended has the OIDs of the tables for which Follow opens no range. It is not stored.
	suspended []uint32
	// unreadable is a stored streak that could not be parsed, or nil. Beside saves it under another key.
	unreadable []byte
	// encoded caches the result of Beside. It is set to nil when the next checkpoint must store a change.
	encoded state.Values
	// encodedAt is when encoded was made.
	encodedAt time.Time
	// changed is true if a change must be stored even though the bridge makes no progress.
	changed bool
}

// Load returns the stored Streak, brought up to date with the stored Settlement and the checkpoint. If values has no
// readable Streak, the result proves nothing.
func Load(db database.DB, values state.Values) *Streak {
	s := &Streak{key: db.CheckpointKey(), values: maps.Clone(values), publication: db.Database.Publication}
	s.index = checkpoint.Index(values, s.key)
	s.leftOutRows = state.LeftOutKey.In(values, s.key)
	stored := state.StreakKey.In(values, s.key)
	if err := json.Unmarshal(stored, &s.streakRecord); err != nil || !s.valid() {
		s.streakRecord = streakRecord{Version: version, Tables: map[string]*tableStreak{}}
		s.unreadable = stored
	}
	s.applyStoredSettlement(state.SettledKey.In(values, s.key), (*Settlement).leaveOutReplaced)
	s.inherit()
	s.parts = loadParts(state.PartsKey.In(values, s.key), s.SystemID)
	place := ""
	if letters := db.Letters; letters != nil {
		place = letters.PlaceID()
	}
	lettersMoved := place != s.Letters
	c, err := checkpoint.Parse(values[s.key])
	sameHistory := err == nil && s.isOn(c.SystemID, c.Timeline)
	switch {
	case !sameHistory, lettersMoved:
		s.Forget(0)
	case c.Streak != s.ID: // the writer of the checkpoint did not keep this streak, and may have skipped rows
		s.Break()
	default:
		s.Reach(c.Snapshot)
	}
	s.lostEvents = lettersMoved
	s.Letters = place
	return s
}

// LettersMoved reports whether the dead letters had another place when the streak was stored. The totals must then
// begin anew, because they count letters that can no longer be read.
func (s *Streak) LettersMoved() bool { return s.lostEvents }

// inherit notes for which rows the totals of an earlier release prove nothing.
func (r *streakRecord) inherit() {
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

// isOn reports whether the record's transaction IDs are those of this cluster and timeline.
func (r *streakRecord) isOn(systemID string, timeline uint32) bool {
	return r.SystemID == systemID && r.Timeline == timeline
}

func (r *streakRecord) valid() bool {
	for _, t := range r.Tables {
		if t == nil || !slices.IsSorted(t.XIDs) {
			return false
		}
	}
	return r.Version == version && r.ID != "" && r.Tables != nil
}

// Resume is Load for the next writer of the checkpoint. It keeps only what holds on this server: after a promotion or a
// restore, transaction IDs are used again.
func Resume(db database.DB, values state.Values, server checkpoint.ServerState) *Streak {
	s := Load(db, values)
	if s.Lineage == "" {
		s.Lineage = rand.Text()[:13]
		s.changed = true
	}
	s.SystemID = server.SystemID
	s.Timeline = server.Timelines.Current()
	s.parts = loadParts(state.PartsKey.In(values, s.key), s.SystemID)
	c, err := checkpoint.Parse(values[s.key])
	if err != nil {
		return s
	}
	s.index = slices.DeleteFunc(append(s.index, *c), func(e checkpoint.Entry) bool { return !e.On(server.SystemID, server.Timelines) })
	switch shared, err := c.CommonHistory(server); {
	case err != nil:
		s.Forget(0)
	case c.Timeline != s.Timeline: // only the transactions from before the fork are the same on both timelines
		s.Reached = min(s.Reached, EndedBefore(s.index, shared))
		s.Assumed = min(s.Assumed, s.Reached)
		s.edit(func(t *tableStreak) { t.Checked = min(t.Checked, s.Reached) })
	}
	return s
}

// EndedBefore returns a transaction ID below which all transactions had ended before an LSN, or 0 if no entry tells.
func EndedBefore(entries []checkpoint.Entry, lsn event.LSN) uint64 {
	for _, e := range slices.Backward(entries) {
		if e.Pos <= lsn && e.Snapshot != "" {
			return xminOf(e.Snapshot)
		}
	}
	return 0
}

// xminOf returns the xmin of a snapshot, or 0.
func xminOf(snapshot string) uint64 {
	if xmin, _, ok := table.SnapshotLimits(snapshot); ok {
		return xmin
	}
	return 0
}

// edit applies change to each table, and gives the streak a new ID. That invalidates the stored Settlement and any
// Settlement that a command is still working on, which could otherwise undo the change.
func (s *Streak) edit(change func(*tableStreak)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.Tables {
		change(t)
	}
	s.ID = rand.Text()[:13]
	s.encoded = nil
	s.changed = true
}

// Reach notes that the bridge has passed all transactions that a snapshot sees.
func (s *Streak) Reach(snapshot string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Reached = max(s.Reached, xminOf(snapshot))
}

// Break ends the open ranges where the bridge stands, because it may not get what follows.
func (s *Streak) Break() {
	s.edit(func(t *tableStreak) { t.XIDs.set(max(s.Reached, t.Checked), forever, false) })
}

// Forget withdraws the proof for all transactions with an ID of at least from.
func (s *Streak) Forget(from uint64) {
	s.edit(func(t *tableStreak) {
		t.XIDs.set(from, forever, false)
		t.Checked = min(t.Checked, from)
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Reached = min(s.Reached, from)
	s.Assumed = min(s.Assumed, from)
}

// Skipped withdraws the proof for a transaction that the bridge has not passed, and for all later ones: its savepoints
// may have any later ID.
func (s *Streak) Skipped(xid uint32) {
	s.edit(func(t *tableStreak) {
		ahead := int32(xid - uint32(s.Reached)) // xid has no epoch, so only its distance from Reached tells
		from := s.Reached + uint64(max(0, ahead))
		t.XIDs.set(from, forever, false)
	})
}

// Recovered notes that a command has accounted for each row that a snapshot sees and whose xmin is at least since.
//
// seamless is true if the slot begins exactly at the snapshot, and so sends all later rows: the range then stays open.
// waiting is the oldest transaction with a row that the command has left for the slot to send, or 0.
func (s *Streak) Recovered(since uint64, snapshot string, seamless bool, waiting uint64) {
	to := xminOf(snapshot)
	done := min(to, cmp.Or(waiting, to))
	if seamless {
		to = forever
	}
	s.edit(func(t *tableStreak) {
		t.XIDs.set(since, to, true)
		if since == 0 {
			t.Checked = done
		}
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Reached = max(s.Reached, done)
	if _, xmax, ok := table.SnapshotLimits(snapshot); ok && seamless { // the slot is new, and so is its walsender
		s.endSkipping(xminOf(snapshot), func(c change) change { return change{By: c.By, Until: xmax} })
	}
	if since == 0 {
		s.noteAddedChecked(done, xminOf(snapshot))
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
	c.Streak = s.ID
	s.changed = false
	if s.encoded == nil || time.Since(s.encodedAt) >= time.Minute {
		s.Reached = max(s.Reached, xminOf(c.Snapshot))
		value, _ := json.Marshal(&s.streakRecord) // marshaling strings and numbers cannot fail
		s.encoded = state.Values{state.StreakKey.Of(s.key): value}
		s.encodedAt = time.Now()
		if len(s.parts) > 0 {
			s.encoded[state.PartsKey.Of(s.key)], _ = json.Marshal(storedParts{
				Version:  version,
				SystemID: s.SystemID,
				Parts:    s.parts,
			})
		}
		if s.unreadable != nil {
			s.encoded[state.AsideKey(s.unreadable).Of(s.key)] = s.unreadable
		}
	}
	return s.encoded
}
