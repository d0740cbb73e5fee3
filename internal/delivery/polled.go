package delivery

import (
	"context"
	"encoding/json"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// With polling, no Streak is stored: the class of a row, which Postgres computes from its mark or from polling's
// progress, says whether it is delivered. Commands still build a Streak, whose ranges say for which transactions the
// class can be trusted. At first these are all transactions. A Settlement or a doubt then takes some out.

// StreakOf returns the Streak that a source's proof amounts to.
func StreakOf(db database.DB, p source.Proof) *Streak {
	key := db.CheckpointKey()
	switch {
	case p.Rows == nil:
		s := Load(db, p.Values)
		s.Reach(p.Passed)
		return s
	case p.Rows.Problem != nil: // the result proves nothing, and Settlement.Save refuses it
		return &Streak{key: key, classes: map[string]string{}, changed: true}
	}
	s := &Streak{
		key:     key,
		values:  p.Values,
		classes: map[string]string{},
		marked:  map[string]bool{},
		streakRecord: streakRecord{
			Version:  version,
			ID:       p.Rows.ID,
			SystemID: p.Rows.SystemID,
			Tables:   map[string]*tableStreak{},
		},
	}
	for name, t := range p.Rows.Tables {
		s.marked[name] = t.Marks
		s.classes[name] = t.Class
		s.Tables[name] = &tableStreak{OID: t.OID, XIDs: ranges{0}}
	}
	stored := state.SettledKey.In(p.Values, key)
	settled := s.applyStoredSettlement(stored, (*Settlement).followRenames)
	lossUnsettled := p.Rows.Lost && settled == nil
	s.lostEvents = lossUnsettled || owesAny(stored)
	for _, t := range s.Tables {
		// A Settlement of an earlier release has no OIDs, and tables may have exchanged their names since. So what any
		// table owes counts for each table.
		if settled != nil && settled.OIDs == nil {
			for _, owed := range settled.Owed {
				t.XIDs.setAll(owed, false)
			}
		}
		// A table that no Settlement covers loses its proof if polling has a doubt, or if the table may owe rows under
		// a former name.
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

// Class returns the value of table.Query.Class for schema.table, or "" unless it is polled.
func (e *Evidence) Class(table string) string { return e.streak.classes[table] }

// Classify makes the queries select what Row needs to know of a polled row. e may be nil.
func (e *Evidence) Classify(queries []table.Query) []table.Query {
	if e == nil {
		return queries
	}
	for i := range queries {
		queries[i].Class = e.Class(queries[i].Table.Schema + "." + queries[i].Table.Name)
	}
	return queries
}

// ClassifyToPublish is e.Classify for a command that publishes rows even if e is nil, or polling's
// progress cannot be used. The queries then still tell the rows that are not to be sent.
func ClassifyToPublish(ctx context.Context, db database.DB, e *Evidence, queries []table.Query) ([]table.Query, error) {
	if e != nil && len(e.streak.classes) > 0 {
		return e.Classify(queries), nil
	}

	classes, err := db.Source().Withheld(ctx)
	for i, q := range queries {
		queries[i].Class = classes[q.Table.Schema+"."+q.Table.Name]
	}
	return queries, err
}

// ByClass returns the state that a polled row has unless it is a dead letter, or e.loss has it.
func (e *Evidence) ByClass(name string, class byte, xid uint64) State {
	switch t := e.streak.Tables[name]; {
	case class == table.ClassPending:
		return Waiting
	case class == table.ClassHeld:
		return HeldBack
	case class == table.ClassEarlier, class == table.ClassOther:
		return LeftOut
	case t == nil, e.lossDetected, t.lacks(xid):
		return Unknown
	case class == table.ClassDelivered:
		return Delivered
	case class == table.ClassSkipped && xid < t.Checked: // a Settlement has accounted for it
		return Delivered
	}
	return Unknown
}

// HasOtherStatus reports whether a row has a status that is neither pending nor sent, or had one when
// polling ended. Its state is LeftOut, like that of a row which an earlier relay has marked. But its
// event was never to be sent, so no command publishes it. e may be nil.
func (e *Evidence) HasOtherStatus(row *table.Row) bool {
	if row.Class != 0 || e == nil {
		return row.Class == table.ClassOther
	}
	return e.LeftOutRows.hadOtherStatus(headerOf(row), e.streak.SystemID)
}

// Doubts reports whether ByStreak may return Unknown for a row of table.ClassDelivered.
func (e *Evidence) Doubts(table string) bool {
	return e.lossDetected || e.loss.concerns(table) || !e.streak.Tables[table].whole()
}

// Unproven reports whether a row of table.ClassEarlier must stay. After a move, walferry's own marks look like those of
// an earlier relay.
func (e *Evidence) Unproven(table string, xid uint64) bool {
	t := e.streak.Tables[table]
	return t == nil || t.XIDs == nil || e.MayBeLost(table, xid)
}

// MayBeLost reports whether the record or the dead letter of a row of table.ClassEarlier may be gone. The record cannot
// be looked for, so only a person can settle the row.
func (e *Evidence) MayBeLost(table string, xid uint64) bool {
	if e.lossDetected || e.loss != nil { // the routing of another relay is not known
		return true
	}
	t := e.streak.Tables[table]
	if t == nil || t.XIDs == nil {
		return false
	}
	owed := func(xid uint64) bool { return xid < t.Checked && !t.XIDs.has(xid) }
	return owed(xid) || t.mayHaveWrapped(xid, owed)
}
