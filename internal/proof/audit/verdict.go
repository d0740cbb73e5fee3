package audit

import (
	"encoding/json"
	"slices"
	"sort"

	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/internal/state"
)

// Verdict is what the totals say about the rows of a period.
type Verdict uint8

// The verdicts.
const (
	Unknown       Verdict = iota // they cannot tell
	Verified                     // each row was sent, or made a dead letter
	Changed                      // so was each id, but rows have other content now
	Surplus                      // it has rows that were not sent, or may have
	FormerSurplus                // it had such rows, and its alarm has not ended
)

// Holds reports whether no row of the period may be deleted.
func (v Verdict) Holds() bool { return v == Surplus || v == FormerSurplus }

func (l *line) verdict() Verdict {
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

// judged is a period with its verdict.
type judged struct {
	Span
	verdict Verdict
	changed bool    // rows were changed after they were sent; the verdict may hide that
	unsent  int64   // how many of its present rows were not sent, at least
	search  *search // nil unless the totals may identify these rows
}

func (s sheet) verdicts() []judged {
	all := make([]judged, len(s))
	for i := range s {
		l := &s[i]
		all[i] = judged{Span: l.Span, verdict: l.verdict(), changed: l.has(changed), unsent: l.unsent, search: l.newSearch()}
		if l.scanned {
			all[i].unsent = min(l.unsent, l.surplus())
		}
	}
	return all
}

// verdicts returns those of the table's periods. r may be nil.
func (r *Result) verdicts() []judged {
	switch {
	case r == nil:
		return nil
	case r.redated(): // any period may have the unsent rows
		return []judged{{Span: Always(), verdict: Surplus}}
	}
	return r.sheet.verdicts()
}

// Verdicts has the verdicts on the periods of all outbox tables. It needs no lock. With a nil *Verdicts, each period is Unknown.
type Verdicts struct {
	tables  []*Table // by decode.Event.Source
	periods [][]judged
}

// Verdicts returns those of the latest comparison.
func (a *Audit) Verdicts() *Verdicts {
	v := &Verdicts{tables: a.o.Tables}
	for _, r := range a.results {
		v.periods = append(v.periods, r.verdicts())
	}
	return v
}

// StoredVerdicts returns what is known without a comparison: each period has a Surplus, or is Unknown. key is that of the checkpoint.
func StoredVerdicts(values state.Values, key string, tables []*Table) *Verdicts {
	stored := parseCorrections(state.CorrectionsKey.In(values, key))
	v := &Verdicts{tables: tables}
	for _, t := range tables {
		var r *Result
		if c := stored[KeyOf(t.String())]; c != nil {
			r = &Result{scanner: scanner{Table: t}, corrections: c, sheet: newSheet(c.periods, nil, nil, nil, Span{})}
		}
		v.periods = append(v.periods, r.verdicts())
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

// Of returns the verdict on the period of a row.
func (v *Verdicts) Of(row *table.Row) Verdict { return v.period(row).verdict }

// MayBeChanged reports whether rows of a row's period are known to have been changed after they were sent.
func (v *Verdicts) MayBeChanged(row *table.Row) bool { return v.period(row).changed }

// Unsent returns how many rows of the tables were not sent, at least.
func (v *Verdicts) Unsent() (n int64) {
	for _, p := range v.all() {
		n += p.unsent
	}
	return n
}

func (v *Verdicts) all() []judged {
	if v == nil {
		return nil
	}
	return slices.Concat(v.periods...)
}

func (v *Verdicts) period(row *table.Row) judged {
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
