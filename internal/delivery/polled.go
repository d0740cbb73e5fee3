package delivery

import (
	"encoding/json"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
)

// With polling no Streak is stored: the progress and the row say whether it is delivered. Commands make one of that, so that a Settlement can
// add its exceptions.

// StreakOf returns the Streak that a source's proof amounts to.
func StreakOf(db database.DB, p source.Proof) *Streak {
	key := db.CheckpointKey()
	switch {
	case p.Rows == nil:
		s := Load(db, p.Values)
		s.Reach(p.Passed)
		return s
	case p.Rows.Problem != nil:
		return &Streak{key: key, classes: map[string]string{}, changed: true}
	}
	s := &Streak{key: key, values: p.Values, classes: map[string]string{}, marked: map[string]bool{}, record: record{Version: version, Tables: map[string]*streamed{}}}
	s.ID, s.SystemID = p.Rows.ID, p.Rows.SystemID
	for name, t := range p.Rows.Tables {
		s.marked[name], s.classes[name], s.Tables[name] = t.Marks, t.Class, &streamed{OID: t.OID, XIDs: ranges{0}}
	}
	settled := s.apply(state.SettledKey.In(p.Values, key))
	lossUnsettled := p.Rows.Lost && settled == nil
	s.lostEvents = lossUnsettled || owesAny(state.SettledKey.In(p.Values, key))
	for _, t := range s.Tables {
		if settled != nil && settled.OIDs == nil { // an earlier version has stored it, and tables may have exchanged their names since
			for _, owed := range settled.Owed {
				t.XIDs.setAll(owed, false)
			}
		}
		// A table that the Settlement lacks may have had another name then.
		if t.Checked == 0 && (p.Rows.Doubted || settled.owesOthers(s.Tables)) {
			t.XIDs = nil
		}
	}
	return s
}

// owesAny reports whether a stored Settlement has rows that are not accounted for, even if it no longer counts.
func owesAny(stored []byte) bool {
	var s Settlement
	return json.Unmarshal(stored, &s) == nil && !s.Complete()
}

// ByRows reports whether each row shows if it is delivered, so that no ranges of transactions are stored.
func (s *Streak) ByRows() bool { return s.classes != nil }

// Class returns the value of table.Query.Class for schema.table, or "" unless it is polled.
func (b *Book) Class(table string) string { return b.streak.classes[table] }

// Classify makes the queries select what Row needs to know of a polled row. b may be nil.
func (b *Book) Classify(queries []table.Query) []table.Query {
	for i := 0; i < len(queries) && b != nil; i++ {
		queries[i].Class = b.Class(queries[i].Table.Schema + "." + queries[i].Table.Name)
	}
	return queries
}

// ByClass returns the state that a polled row has unless it is a dead letter.
func (b *Book) ByClass(name string, class byte, xid uint64) State {
	switch t := b.streak.Tables[name]; {
	case class == table.ClassPending:
		return Waiting
	case class == table.ClassHeld:
		return HeldBack
	case class == table.ClassEarlier, class == table.ClassOther:
		return LeftOut
	case t == nil, b.unproven, !t.XIDs.has(xid):
	case class == table.ClassDelivered, class == table.ClassSkipped && xid < t.Checked:
		return Delivered
	}
	return Unknown
}

// Doubts reports whether ByClass may return Unknown for a row of table.ClassDelivered.
func (b *Book) Doubts(table string) bool { return b.unproven || !b.streak.Tables[table].whole() }

// Unproven reports whether a row of table.ClassEarlier must stay. After a move, walferry's own marks look like those of an earlier relay.
func (b *Book) Unproven(table string, xid uint64) bool {
	t := b.streak.Tables[table]
	return t == nil || t.XIDs == nil || b.MayBeLost(table, xid)
}

// MayBeLost reports whether the record or the dead letter of such a row may be gone. It cannot be looked for, so only a person can settle the row.
func (b *Book) MayBeLost(table string, xid uint64) bool {
	t := b.streak.Tables[table]
	return b.unproven || t != nil && t.XIDs != nil && xid < t.Checked && !t.XIDs.has(xid)
}
