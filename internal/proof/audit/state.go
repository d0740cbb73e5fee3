package audit

import (
	"encoding/json"
	"slices"
	"sort"

	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/internal/state"
)

// PeriodState is what the totals say about the rows of a period.
type PeriodState uint8

// The states.
const (
	Unknown       PeriodState = iota // they cannot tell
	Verified                         // each row was sent, or made a dead letter
	Changed                          // so was each id, but rows have other content now
	Surplus                          // it has rows that were not sent, or may have
	FormerSurplus                    // it had such rows, and its alarm has not ended
)

// Holds reports whether no row of the period may be deleted.
func (v PeriodState) Holds() bool { return v == Surplus || v == FormerSurplus }

func (l *line) state() PeriodState {
	isSuspected := l.suspected != 0
	ownCountTells := l.scanned && !l.has(altered) // altered lines are counted together
	mayHaveSurplus := isSuspected && (!ownCountTells || l.surplus() > 0)
	switch {
	case l.unsentGone():
		return FormerSurplus
	case l.unsent > 0, mayHaveSurplus:
		return Surplus
	case !l.scanned, !l.agrees(), l.has(unknown), l.From == undated:
		return Unknown
	case l.has(changed):
		return Changed
	}
	return Verified
}

// judged is a period with its state.
type judged struct {
	Span
	state   PeriodState
	changed bool    // rows were changed after they were sent; the state may hide that
	unsent  int64   // how many of its present rows were not sent, at least
	search  *search // nil unless the totals may identify these rows
}

func (s sheet) states() []judged {
	all := make([]judged, len(s))
	for i := range s {
		l := &s[i]
		all[i] = judged{Span: l.Span, state: l.state(), changed: l.has(changed), unsent: l.unsent, search: l.newSearch()}
		if l.scanned {
			all[i].unsent = min(l.unsent, l.surplus())
		}
	}
	return all
}

// states returns those of the table's periods. r may be nil.
func (r *Result) states() []judged {
	switch {
	case r == nil:
		return nil
	case r.redated(): // any period may have the unsent rows
		return []judged{{Span: Always(), state: Surplus}}
	}
	return r.sheet.states()
}

// PeriodStates has the states of the periods of all outbox tables. It needs no lock. With a nil *PeriodStates, each period is Unknown.
type PeriodStates struct {
	tables  []*Table // by decode.Event.Source
	periods [][]judged
}

// PeriodStates returns those of the latest comparison.
func (a *Audit) PeriodStates() *PeriodStates {
	v := &PeriodStates{tables: a.o.Tables}
	for _, r := range a.results {
		v.periods = append(v.periods, r.states())
	}
	return v
}

// StoredStates returns what is known without a comparison: each period has a Surplus, or is Unknown. key is that of the checkpoint.
func StoredStates(values state.Values, key string, tables []*Table) *PeriodStates {
	stored := parseCorrections(state.CorrectionsKey.In(values, key))
	v := &PeriodStates{tables: tables}
	for _, t := range tables {
		var r *Result
		if c := stored[KeyOf(t.String())]; c != nil {
			r = &Result{scanner: scanner{Table: t}, corrections: c, sheet: newSheet(c.periods, nil, nil, nil, Span{})}
		}
		v.periods = append(v.periods, r.states())
	}
	return v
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
func (v *PeriodStates) Of(row *table.Row) PeriodState { return v.period(row).state }

// MayBeChanged reports whether rows of a row's period are known to have been changed after they were sent.
func (v *PeriodStates) MayBeChanged(row *table.Row) bool { return v.period(row).changed }

// Unsent returns how many rows of the tables were not sent, at least.
func (v *PeriodStates) Unsent() (n int64) {
	for _, p := range v.all() {
		n += p.unsent
	}
	return n
}

func (v *PeriodStates) all() []judged {
	if v == nil {
		return nil
	}
	return slices.Concat(v.periods...)
}

func (v *PeriodStates) period(row *table.Row) judged {
	if v == nil || row.Unsent {
		return judged{}
	}
	periods := v.periods[row.Event.Source]
	at := v.tables[row.Event.Source].minute(&row.Event)
	i := sort.Search(len(periods), func(i int) bool { return periods[i].To > at })
	if i == len(periods) || periods[i].From > at {
		return judged{}
	}
	return periods[i]
}
