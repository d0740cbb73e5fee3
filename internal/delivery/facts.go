package delivery

import (
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/table"
)

// RowHeader is what is needed of a row to decide whether it may be deleted.
type RowHeader struct {
	// Table is schema.table of the outbox table, also for a row of a partition.
	Table string
	// Relation is the OID of the table or partition that stores the row.
	Relation uint32
	// XID is the row's xmin, extended to 64 bits.
	XID uint64
	// Class is one of the table.Class constants for a polled row, and 0 otherwise.
	Class byte
	// ID is the event's id. It may be left nil unless there are open dead letters, or Evidence.NeedsPayload is true.
	ID []byte
	// Payload may be left nil unless Evidence.NeedsPayload is true.
	Payload []byte
	// TooLarge is true if Payload was not read whole.
	TooLarge bool
	// TopicValues has the result of Evidence.TopicValuesSQL. Without it, the row may have gone to any topic of its table.
	TopicValues [][]byte
}

func headerOf(row *table.Row) RowHeader {
	return RowHeader{
		Table:    row.Table(),
		Relation: row.TableOID,
		XID:      row.XID,
		Class:    row.Class,
		ID:       row.Event.ID,
		Payload:  row.Event.Payload,
		TooLarge: row.Abridged,
	}
}

// routedHeader is headerOf with the TopicValues.
func (e *Evidence) routedHeader(row *table.Row) RowHeader {
	header := headerOf(row)
	if !row.Unsent {
		header.TopicValues = e.loss.valuesOf(header.Table, &row.Event)
	}
	return header
}

// NeedsPayload reports whether only the content of a table's rows tells which of them are left out.
func (e *Evidence) NeedsPayload() bool { return e.LeftOutRows.Holds() && e.LeftOutRows.ByContent() }

// Findings are what a command has found out by itself, and Evidence cannot know.
type Findings struct {
	// Totals has the result of an audit. If it is nil, each period is audit.Unknown.
	Totals *audit.PeriodStates
	// Passed is true if the bridge has passed the command's snapshot, so that a Waiting row counts as Delivered. The
	// streak lags behind the bridge while an older transaction is open.
	Passed bool
	// Gap is true if the bridge may never get the rows that it has not passed, so that a Waiting row counts as Unknown.
	Gap bool
	// ListedOnly makes a row count as left out only if Evidence.LeftOutRows lists that very row, or its xmin. A command
	// that does not compare the totals cannot tell a new row with a reused id from an updated one, and
	// must not take it for left out.
	ListedOnly bool
}

// Facts returns the facts about a row that was read whole.
func (e *Evidence) Facts(row *table.Row, found Findings) (Facts, error) {
	state, err := e.Row(row)
	if err != nil {
		return Facts{}, err
	}
	switch {
	case state == Waiting && found.Passed:
		state = Delivered
	case state == Waiting && found.Gap:
		state = Unknown
	}
	header := e.routedHeader(row)
	period := found.Totals.Of(row)
	byID, err := e.StateByID(header.Table, header.Relation, header.XID, header.ID)
	// The totals count dead letters too. If another event with this id is one, the totals may have counted the letter
	// in place of this row.
	sharesIDWithLetter := byID.Open() && !state.Open()
	if sharesIDWithLetter && !period.Holds() {
		period = audit.Unknown
	}
	f := e.factsOf(header, state, period)
	f.WasIgnored = e.Former.Pattern(row) != ""
	f.Settled = e.isSettled(header, state) && !f.WasIgnored
	if period == audit.Surplus && !sharesIDWithLetter {
		f.Row = found.Totals.OfRow(row, e.StreakDoubts(row))
	}
	if found.ListedOnly {
		f.LeftOut = f.LeftOut && (state == LeftOut || e.sharesXminWithLeftOut(header))
	}
	return f, err
}

// FactsOfHeader is Facts for a command that deletes, and does not read whole rows. Any open dead letter with the row's
// id counts as the row's: see StateByID. The caller must set WasIgnored, ForCompaction and OtherReader.
func (e *Evidence) FactsOfHeader(header RowHeader, period audit.PeriodState) (Facts, error) {
	state, err := e.StateByID(header.Table, header.Relation, header.XID, header.ID)
	if !state.Open() {
		state = e.byHeader(header)
	}
	return e.factsOf(header, state, period), err
}

// WorstFacts returns the facts about the least certain row that a table may have, if all of its periods have the given
// state. It reads no row.
func (e *Evidence) WorstFacts(table string, period audit.PeriodState) Facts {
	proven := e.unbroken(table)
	if e.streak.ByRows() {
		proven = e.Class(table) != "" && !e.Doubts(table)
	}
	mayBeLost := e.mayHaveLost(table, 0) || e.loss.concerns(table)
	f := Facts{State: Unknown, Period: period, MayBeLost: mayBeLost, MayBeExcluded: e.Excludable(table)}
	if proven {
		f.State = Delivered
	}
	return f
}

// factsOf adds to the state of a row what its class, the left-out rows and the catalog say.
func (e *Evidence) factsOf(header RowHeader, state State, period audit.PeriodState) Facts {
	f := Facts{
		State:         state,
		Period:        period,
		MayBeLost:     e.mayHaveLost(header.Table, header.XID) || e.loss.mayHave(header, period == audit.Verified),
		Attached:      e.attached(header),
		MayBeExcluded: e.mayBeExcluded(header.Table, header.XID),
	}
	switch header.Class {
	case table.ClassPending, table.ClassHeld, table.ClassOther:
		f.NotSent = true
	case table.ClassSkipped:
		f.LeftOut = state == Unknown // a settlement makes it Delivered
	case table.ClassEarlier:
		if state == LeftOut { // the mark of another relay counts as proof
			f.State = Delivered
			f.OtherRelay = true
		}
		f.MayBeLeftOut = e.Unproven(header.Table, header.XID)
	}
	if e.LeftOutRows.Holds() {
		// A row with the id of a left-out row may be that row after an UPDATE, or a new event. Only the totals can
		// tell. Without their answer, the row counts as left out.
		totalsTell := period == audit.Verified || period.Holds()
		mayBeUpdated := e.LeftOutRows.hasID(header, e.streak.SystemID) && !totalsTell
		// The same holds for a row with the xmin of a left-out row of an earlier epoch. But if the bridge may have
		// missed it as a new event, a repair must publish it.
		sharesXmin := e.sharesXminWithLeftOut(header)
		mayBeWrapped := sharesXmin && state == Delivered && !totalsTell
		f.LeftOut = f.LeftOut || e.LeftOutRows.has(header, e.streak.SystemID) || mayBeUpdated || mayBeWrapped
		f.MayBeLeftOut = f.MayBeLeftOut || sharesXmin || e.mayHideLeftOut(header)
	}
	return f
}

// mayHaveLost returns Facts.MayBeLost for the rows of a transaction. If a command has left any row of the table owed,
// it is true for all rows, because the totals may count the events that the command has found missing.
func (e *Evidence) mayHaveLost(name string, xid uint64) bool {
	if e.lossDetected || e.streak.lostEvents {
		return true
	}
	t := e.streak.Tables[name]
	if t == nil {
		return false
	}
	inherited := inAnyEpoch(xid, func(xid uint64) bool { return xid < t.Inherited && xid >= t.Checked })
	return inherited || t.owes() || t.OwesLost
}

// attached returns Facts.Attached. It is true for a table or partition of which nothing is known.
func (e *Evidence) attached(header RowHeader) bool {
	t := e.streak.Tables[header.Table]
	if e.streak.ByRows() {
		return t == nil || t.XIDs == nil // polling's trigger was off, or is new
	}
	d := e.doubts[header.Table]
	if d == nil {
		return true
	}
	p, known := d.parts[header.Relation]
	return !known || p.Added.unchecked(t)
}

// sharesXminWithLeftOut reports whether a left-out row of an earlier epoch has the xmin of a row.
func (e *Evidence) sharesXminWithLeftOut(header RowHeader) bool {
	listed := func(xid uint64) bool { return e.LeftOutRows.hasXID(header.Relation, xid, e.streak.SystemID) }
	return inEarlierEpoch(header.XID, listed)
}

// mayHideLeftOut reports whether a row may be a left-out row that e.LeftOutRows no longer recognizes. A list without
// ids knows a row by its content or its xmin, which an UPDATE, a rewrite or a move to another cluster may change.
func (e *Evidence) mayHideLeftOut(header RowHeader) bool {
	if e.LeftOutRows.byID() {
		return false
	}
	if header.TooLarge {
		return true
	}
	d := e.doubts[header.Table]
	if d == nil || e.LeftOutRows.SystemID != e.streak.SystemID {
		return true
	}
	p := d.parts[header.Relation]
	return p.Updated || inAnyEpoch(header.XID, func(xid uint64) bool { return xid < p.Rewritten.Until })
}
