package audit

import (
	"encoding/json"
	"slices"
	"sort"

	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// PeriodState is what the totals say about the rows of a period.
type PeriodState uint8

// The states of a period.
const (
	// Unknown means that the totals cannot tell, so that the streak or the marks decide.
	Unknown PeriodState = iota
	// Verified means that each row was sent, ignored, or made a dead letter.
	Verified
	// Changed means that each id was sent, ignored, or made a dead letter, but that some rows have other content now.
	Changed
	// Surplus means that the period has rows that were not sent, or is suspected of having them.
	Surplus
	// FormerSurplus means that the unsent rows have left the period, and that its alarm has not ended.
	FormerSurplus
)

// Holds reports whether no row of the period may be deleted.
func (s PeriodState) Holds() bool { return s == Surplus || s == FormerSurplus }

// periodResult is what commands need of a periodCheck. The zero value stands for a period of which nothing is known.
type periodResult struct {
	Span
	state PeriodState
	// changed is true if rows were changed after they were sent, even if state is not Changed.
	changed bool
	// changeAccepted is true if a correction has accounted for other content under the same ids.
	changeAccepted bool
	// unsent is a lower bound of the unsent rows that are still in the period.
	unsent int64
	// search is nil unless the totals may identify the unsent rows.
	search *search
}

// PeriodStates has the states of the periods of all outbox tables. It needs no lock. With a nil *PeriodStates, each
// period is Unknown.
type PeriodStates struct {
	tables  []*Table // by decode.Event.Source
	periods [][]periodResult
}

// PeriodStates returns the states of the latest comparison.
func (a *Audit) PeriodStates() *PeriodStates {
	states := &PeriodStates{tables: a.options.Tables}
	for _, r := range a.results {
		states.periods = append(states.periods, r.states())
	}
	return states
}

// StoredStates returns what is known without a comparison: each period has a Surplus, or is Unknown. key is the key of
// the checkpoint.
func StoredStates(values state.Values, key string, tables []*Table) *PeriodStates {
	stored := parseCorrections(state.CorrectionsKey.In(values, key))
	states := &PeriodStates{tables: tables}
	for _, t := range tables {
		var r *Result
		if c := stored[KeyOf(t.String())]; c != nil {
			r = &Result{scanner: scanner{Table: t}, corrections: c, checks: unscannedChecks(c.periods)}
		}
		states.periods = append(states.periods, r.states())
	}
	return states
}

// parseCorrections returns nil if the value is missing or cannot be read.
func parseCorrections(value []byte) map[Key]*Totals {
	var c storedCorrections
	if json.Unmarshal(value, &c) != nil || c.Version != version {
		return nil
	}
	tables, _ := parseTables(c.Tables) // nil after an error
	return tables
}

// Of returns the state of the period of a row.
func (states *PeriodStates) Of(row *table.Row) PeriodState { return states.period(row).state }

// MayBeChanged reports whether rows of a row's period are known to have been changed after they were sent.
func (states *PeriodStates) MayBeChanged(row *table.Row) bool { return states.period(row).changed }

// HadChange is MayBeChanged. It also holds once a repair or a person has accounted for the change,
// because the records keep the former content.
func (states *PeriodStates) HadChange(row *table.Row) bool {
	p := states.period(row)
	return p.changed || p.changeAccepted
}

// Unsent returns how many rows of the tables were not sent, at least.
func (states *PeriodStates) Unsent() (n int64) {
	for _, p := range states.all() {
		n += p.unsent
	}
	return n
}

func (states *PeriodStates) all() []periodResult {
	if states == nil {
		return nil
	}
	return slices.Concat(states.periods...)
}

func (states *PeriodStates) period(row *table.Row) periodResult {
	if states == nil || row.Unsent {
		return periodResult{}
	}
	periods := states.periods[row.Event.Source]
	at := states.tables[row.Event.Source].minute(&row.Event)
	i := sort.Search(len(periods), func(i int) bool { return periods[i].To > at })
	if i == len(periods) || periods[i].From > at {
		return periodResult{}
	}
	return periods[i]
}

// CanSearch reports whether the totals may identify the unsent rows of a period. To try that, call Offer once for each
// row of a snapshot.
func (states *PeriodStates) CanSearch() bool {
	return slices.ContainsFunc(states.all(), func(p periodResult) bool { return p.search != nil })
}

// Offer adds a row to the search of its period. doubted says that the streak does not prove its delivery.
func (states *PeriodStates) Offer(row *table.Row, doubted bool) {
	if s := states.period(row).search; s != nil && Compared(row) {
		s.offer(states.tables[row.Event.Source].Row(&row.Event).period().sum, doubted)
	}
}

// OfRow returns Unknown unless the search has identified the unsent rows of a row's period. Then it returns Surplus for
// these, and for the others the state that the period would have without them. The arguments must be those of Offer.
func (states *PeriodStates) OfRow(row *table.Row, doubted bool) PeriodState {
	s := states.period(row).search
	if s == nil || !Compared(row) {
		return Unknown
	}
	return s.state(states.tables[row.Event.Source].Row(&row.Event), doubted)
}
