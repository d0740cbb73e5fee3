package delivery

import (
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// Settlement is the result of a command that has looked at every row of some tables in one snapshot. It says that all
// rows below Checked are accounted for, except for the rows in Owed.
//
// A command cannot write the Streak while the bridge runs. So it stores the Settlement under a separate key, and each
// reader of the Streak applies it. A new Settlement replaces the stored one.
type Settlement struct {
	Version int `json:"version"`
	// Streak is the ID of the streak that the command has used. The Settlement does not count with any other ID.
	Streak string `json:"streak"`
	// Checked is the xmin of the command's snapshot, unless StopAt has lowered it. All transactions below Checked had
	// ended, so the command has seen all of their rows.
	Checked uint64 `json:"checked"`
	// Assumed is Checked of the last Settlement in which a person has declared the rows delivered, or 0.
	Assumed uint64 `json:"assumed,omitempty"`
	// Expired is the result of state.Expired from before the command read the dead letters.
	Expired int64 `json:"expired,omitempty"`
	// Lost are the topics that had acknowledged events, and were gone before the command began. See LostTopics.
	Lost []broker.Identity `json:"lost,omitempty"`
	// Owed has the transactions with rows that are not accounted for, by schema.table. It may contain more transactions
	// than those, but never fewer. Each table that the command has read has an entry, even if nothing is owed.
	Owed map[string]ranges `json:"owed"`
	// OIDs has the OID of each table, by schema.table. Polling's progress follows a renamed table, so the
	// Settlement must too. OIDs may be nil if an earlier release has stored the Settlement.
	OIDs map[string]uint32 `json:"oids,omitempty"`

	// Holders have the records of the rows that the command has not published itself. Save notes them first.
	Holders Holders `json:"-"`

	// successors have replaced topics of Lost. Save notes them first, so that their deletion is another loss.
	successors []broker.Identity
	// xmax is that of the command's snapshot.
	xmax uint64
}

// maxRanges is about how many ranges a Settlement has at most, so that it fits into one record.
const maxRanges = 4096

// NewSettlement returns the Settlement for the rows that a snapshot sees of db's tables.
func NewSettlement(db database.DB, snapshot string, expired int64) *Settlement {
	s := &Settlement{Version: version, Checked: xminOf(snapshot), Expired: expired, Owed: map[string]ranges{}}
	_, s.xmax, _ = table.SnapshotLimits(snapshot)
	for _, t := range db.Database.Outbox {
		s.Owed[t.Table] = nil
	}
	return s
}

// Cover says that the Settlement accounts for the rows of the lost topics.
func (s *Settlement) Cover(topics TopicChanges) {
	s.Lost = topics.lost
	s.successors = topics.successors
}

// Owe notes that a row of a transaction is not accounted for.
func (s *Settlement) Owe(table string, xid uint64) {
	owed := s.Owed[table]
	owed.add(xid, min(rangesEach, maxRanges/max(len(s.Owed), 1)+1))
	s.Owed[table] = owed
}

// Skip notes that the command has not read a table that may have rows. The table usually keeps the proof that it has.
// But a Settlement ends the doubt about a loss for all tables, and replaces what the stored one owes. In these cases it
// owes all rows of the table.
func (s *Settlement) Skip(name string, streak *Streak) {
	var stored Settlement
	_ = json.Unmarshal(state.SettledKey.In(streak.values, streak.key), &stored) // an unreadable one owes nothing
	wasOwed := stored.Streak == streak.ID && len(stored.Owed[name]) > 0
	coversLoss := s.Expired != streak.Expired || len(without(s.Lost, streak.Lost)) > 0
	delete(s.Owed, name)
	if wasOwed || coversLoss {
		s.Owed[name] = ranges{0, s.xmax}
	}
}

// Complete reports whether all rows are accounted for.
func (s *Settlement) Complete() bool { return !s.owesOthers(nil) }

// StopAt limits the Settlement to the transactions before one that the bridge has yet to send.
func (s *Settlement) StopAt(waiting uint64) { s.Checked = min(s.Checked, waiting) }

// Save stores the Settlement. streak must be the Streak of the command's Evidence. Save fails if that Streak differs from
// the stored one, because the Settlement would never count.
func (s *Settlement) Save(ctx context.Context, db database.DB, streak *Streak) error {
	store := db.Store
	if store == nil {
		return state.ErrNone
	}
	if streak.Changed() {
		return hint.Errorf("start `walferry run` of this version, with this configuration, and run the command again",
			"the bridge keeps no record of what it has delivered")
	}
	if err := noteCopies(ctx, db, streak.values, s.successors); err != nil {
		return err
	}
	if err := s.Holders.Note(ctx, db); err != nil {
		return err
	}
	s.Streak = streak.ID
	s.Assumed = max(s.Assumed, streak.Assumed) // s replaces the stored Settlement
	s.OIDs = map[string]uint32{}
	for name, t := range streak.Tables {
		s.OIDs[name] = t.OID
	}
	value, _ := json.Marshal(s) // marshaling strings and numbers cannot fail
	return state.Put(ctx, store, state.SettledKey.Of(db.CheckpointKey()), value)
}

// CheckCounts fails unless a saved Settlement takes effect for all of its tables. now is the present streak.
func (s *Settlement) CheckCounts(now *Streak) error {
	if now.ID != s.Streak {
		return hint.Errorf("run the command again", "the bridge has found a new reason to doubt the rows meanwhile")
	}
	for _, name := range slices.Sorted(maps.Keys(s.Owed)) {
		if now.Tables[name] == nil {
			return hint.Errorf("reload `walferry run` with this configuration, or give it a few seconds to find the table. Then run the command again",
				"the bridge does not publish table %s yet", name)
		}
	}
	return nil
}

// leaveOutReplaced removes each name that has passed to another table, whose rows the command has not seen.
func (s *Settlement) leaveOutReplaced(tables map[string]*tableStreak) {
	for name, t := range tables {
		oid, hasOID := s.OIDs[name]
		sawOtherTable := hasOID && oid != t.OID
		mayHaveSeenFormer := !hasOID && t.Replaces
		if sawOtherTable || mayHaveSeenFormer {
			delete(s.Owed, name)
		}
	}
}

// followRenames adds what each renamed table owes to its present name.
func (s *Settlement) followRenames(tables map[string]*tableStreak) {
	names := map[uint32]string{}
	for name, t := range tables {
		names[t.OID] = name
	}
	for former, owed := range maps.Clone(s.Owed) {
		oid := s.OIDs[former]
		if name := names[oid]; oid != 0 && name != "" && name != former {
			all := slices.Clone(s.Owed[name])
			all.setAll(owed, true)
			s.Owed[name] = all
		}
	}
}

// owesOthers reports whether rows are not accounted for in a table that is not among these. s may be nil.
func (s *Settlement) owesOthers(tables map[string]*tableStreak) bool {
	if s == nil {
		return false
	}
	for name, owed := range s.Owed {
		if tables[name] == nil && len(owed) > 0 {
			return true
		}
	}
	return false
}

// HowToSettle says what a person can do about rows that are not known to be delivered. It works with every broker.
const HowToSettle = "`walferry repair` publishes those that may be missing. If consumers have them, `walferry settle --assume-delivered` releases them instead"
