package delivery

import (
	"github.com/walferry/walferry/internal/proof/audit"
	"github.com/walferry/walferry/internal/proof/table"
)

// RowHeader is what is needed of a row to decide whether it may be deleted.
type RowHeader struct {
	Table    string // schema.table of its outbox table
	Relation uint32 // the OID of the table or partition that stores it
	XID      uint64
	Class    byte   // see table.Row.Class
	ID       []byte // needed if there are open dead letters, or if Book.NeedsPayload
	Payload  []byte // needed if Book.NeedsPayload
	TooLarge bool   // Payload was not read whole
}

func headerOf(row *table.Row) RowHeader {
	return RowHeader{Table: row.Table(), Relation: row.TableOID, XID: row.XID, Class: row.Class, ID: row.Event.ID, Payload: row.Event.Payload, TooLarge: row.Abridged}
}

// NeedsPayload reports whether only the content of a table's rows tells which of them are left out.
func (b *Book) NeedsPayload() bool { return b.LeftOutRows.Holds() && b.LeftOutRows.ByContent() }

// Findings are what a command has found out by itself, and a Book cannot know.
type Findings struct {
	Totals *audit.PeriodStates // may be nil
	// Passed says that the bridge has passed the command's snapshot. The streak lags behind that while an older transaction is open.
	Passed bool
	// Gap says that the bridge may never get the rows that it has not passed.
	Gap bool
	// ListedOnly makes a row count as left out only if the LeftOutRows has that very row. A command that does not compare the totals cannot tell a new
	// row with a reused id from an updated one, and must not take it for left out.
	ListedOnly bool
}

// Facts returns the facts about a row that was read whole.
func (b *Book) Facts(row *table.Row, found Findings) (Facts, error) {
	state, err := b.Row(row)
	if err != nil {
		return Facts{}, err
	}
	switch {
	case state == Waiting && found.Passed:
		state = Delivered
	case state == Waiting && found.Gap:
		state = Unknown
	}
	s := headerOf(row)
	period := found.Totals.Of(row)
	byID, err := b.StateByID(s.Table, s.Relation, s.XID, s.ID)
	sharesIDWithLetter := byID.Open() && !state.Open() // the totals may have counted that letter for it
	if sharesIDWithLetter && !period.Holds() {
		period = audit.Unknown
	}
	f := b.complete(s, state, period)
	f.WasIgnored = b.Former.Pattern(row) != ""
	if period == audit.Surplus && !sharesIDWithLetter {
		f.Row = found.Totals.OfRow(row, b.StreakDoubts(row))
	}
	if found.ListedOnly {
		f.LeftOut = f.LeftOut && state == LeftOut
	}
	return f, err
}

// FactsOfHeader is Facts for a command that deletes. Any open dead letter with the row's id counts as the row's: see StateByID.
func (b *Book) FactsOfHeader(s RowHeader, period audit.PeriodState) (Facts, error) {
	state, err := b.StateByID(s.Table, s.Relation, s.XID, s.ID)
	if s.Class != 0 && !state.Open() {
		state = b.ByClass(s.Table, s.Class, s.XID)
	}
	return b.complete(s, state, period), err
}

// WorstFacts returns the facts about the least certain row that a table may have, if all of its periods have one verdict. It reads no row.
func (b *Book) WorstFacts(table string, period audit.PeriodState) Facts {
	proven := b.unbroken(table)
	if b.streak.ByRows() {
		proven = b.Class(table) != "" && !b.Doubts(table)
	}
	f := Facts{State: Unknown, Period: period, MayBeLost: b.mayHaveLost(table, 0), MayBeExcluded: b.Excludable(table)}
	if proven {
		f.State = Delivered
	}
	return f
}

// complete adds to the state of a row what its class, the left-out rows and the catalog say.
func (b *Book) complete(s RowHeader, state State, period audit.PeriodState) Facts {
	f := Facts{State: state, Period: period, MayBeLost: b.mayHaveLost(s.Table, s.XID), Attached: b.attached(s)}
	f.MayBeExcluded = b.mayBeExcluded(s.Table, s.XID)
	switch s.Class {
	case table.ClassPending, table.ClassHeld, table.ClassOther:
		f.NotSent = true
	case table.ClassSkipped:
		f.LeftOut = state == Unknown
	case table.ClassEarlier:
		if state == LeftOut { // the mark of another relay counts as proof
			f.State = Delivered
			f.OtherRelay = true
		}
		f.MayBeLeftOut = b.Unproven(s.Table, s.XID)
	}
	if b.LeftOutRows.Holds() {
		// A later row with the same id is told from an updated one only by the totals.
		mayBeUpdated := b.LeftOutRows.hasID(s, b.streak.SystemID) && period != audit.Verified && !period.Holds()
		f.LeftOut = f.LeftOut || b.LeftOutRows.has(s, b.streak.SystemID) || mayBeUpdated
		f.MayBeLeftOut = f.MayBeLeftOut || b.hidesOmitted(s)
	}
	return f
}

// mayHaveLost reports whether something may have happened to the events of a transaction after they were acknowledged.
func (b *Book) mayHaveLost(name string, xid uint64) bool {
	if b.unproven || b.streak.lostEvents {
		return true
	}
	t := b.streak.Tables[name]
	if t == nil {
		return false
	}
	inherited := xid < t.Inherited && xid >= t.Checked
	return inherited || t.owes()
}

// owes reports whether a command has looked at the rows, and has left some unaccounted for.
func (t *streamed) owes() bool {
	allChecked := t.XIDs.has(0) && t.XIDs.upTo(t.Checked-1) == 1
	return t.Checked > 0 && !allChecked
}

func (b *Book) attached(s RowHeader) bool {
	if b.streak.ByRows() {
		return b.streak.Tables[s.Table] == nil || b.streak.Tables[s.Table].XIDs == nil // the trigger was off, or is new
	}
	d := b.doubts[s.Table]
	if d == nil {
		return true
	}
	p, known := d.parts[s.Relation]
	return !known || p.Added.unchecked(b.streak.Tables[s.Table])
}

// hidesOmitted reports whether a row may be a left-out one that the LeftOutRows no longer recognizes.
func (b *Book) hidesOmitted(s RowHeader) bool {
	if b.LeftOutRows.byID() {
		return false
	}
	if s.TooLarge {
		return true
	}
	d := b.doubts[s.Table]
	if d == nil || b.LeftOutRows.SystemID != b.streak.SystemID {
		return true
	}
	p := d.parts[s.Relation]
	return p.Updated || s.XID < p.Rewritten.Until
}
