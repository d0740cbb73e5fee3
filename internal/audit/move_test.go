package audit

import (
	"slices"
	"testing"

	"github.com/walferry/walferry/internal/state"
)

// moved compares rows with the model's totals, as on a new server.
func (m *model) moved(rows []Row, doubts Doubts) *MovedTable {
	found := commonPeriods(m.totals, m.corrections).withGaps()
	for _, r := range rows {
		found.add(r.period())
	}

	t := &MovedTable{scanner: scanner{Table: outbox()}}
	t.judge(m.totals, m.corrections, found, doubts)
	for _, r := range rows {
		t.offer(r.period())
	}
	return t
}

// The copy is taken at any time, so it may lack counted rows, and have deleted ones. Then services write on the new server.
func TestAMoveNeverCountsAnUnsentRow(t *testing.T) {
	results := map[Agreement]int{}
	for seed := range uint64(2000) {
		m := newModel(seed)
		copyAt := m.IntN(12)
		var copied []Row
		for round := range 8 {
			for range m.IntN(8) {
				m.step(meddling(m.IntN(int(meddlings))))
			}
			if m.IntN(3) == 0 {
				m.insert(m.someMinute(), false)
			}
			if m.IntN(3) > 0 {
				m.audit(false)
			}
			if round <= copyAt {
				copied = slices.Clone(m.rows)
			}
		}

		m.rows = copied
		for range m.IntN(3) {
			m.insert(m.now+Minute(m.IntN(2)), false)
		}

		moved := m.moved(m.rows, Doubts{})
		var counted int64
		for _, r := range m.rows {
			results[moved.period(r.Minute).result()]++
			if !moved.counted(r) {
				continue
			}

			counted++
			if m.unsent[r.Content] {
				t.Fatalf("seed %d: an unsent row is counted in %+v", seed, moved.period(r.Minute))
			}
		}
		if got := moved.CountedRows(); got != counted {
			t.Fatalf("seed %d: %d rows are announced as counted, want %d", seed, got, counted)
		}
	}

	for _, a := range []Agreement{Agrees, OneUnsent, Uncounted, Returned, Differs} {
		if results[a] < 300 {
			t.Errorf("only %d rows had the agreement %d", results[a], a)
		}
	}
}

func TestWhatAMoveMakesOfAPeriod(t *testing.T) {
	a, b, c, d := Row{5, 1, 10}, Row{5, 20, 200}, Row{5, 300, 3000}, Row{5, 4000, 40000}
	changedA := Row{5, 1, 11}
	noTime := Row{undated, 1, 10}

	for name, test := range map[string]struct {
		sent, deleted, accepted, found []Row
		flags                          flags
		doubts                         Doubts
		want                           Agreement
		counted                        []Row
	}{
		"the same rows":         {sent: []Row{a, b}, found: []Row{a, b}, want: Agrees, counted: []Row{a, b}},
		"pruned":                {sent: []Row{a, b}, deleted: []Row{a}, found: []Row{b}, want: Agrees, counted: []Row{b}},
		"all have returned":     {sent: []Row{a, b}, deleted: []Row{a, b}, found: []Row{a, b}, want: Agrees, counted: []Row{a, b}},
		"some have returned":    {sent: []Row{a, b, c}, deleted: []Row{a, b, c}, found: []Row{b, c}, want: Returned},
		"one unsent":            {sent: []Row{a, b}, found: []Row{a, b, c}, want: OneUnsent, counted: []Row{a, b}},
		"two unsent":            {sent: []Row{a, b}, found: []Row{a, b, c, d}, want: Differs},
		"one replaced":          {sent: []Row{a, b}, found: []Row{a, c}, want: Differs},
		"one lacking":           {sent: []Row{a, b}, found: []Row{a}, want: Differs},
		"none sent":             {found: []Row{a}, want: Uncounted},
		"no time":               {sent: []Row{noTime}, found: []Row{noTime}, want: Undated},
		"lost":                  {sent: []Row{a}, found: []Row{a}, doubts: Doubts{Lost: "lost"}, want: Differs},
		"unknown":               {sent: []Row{a}, accepted: []Row{b}, flags: unknown, found: []Row{a, b}, want: Differs},
		"unknown, and one more": {sent: []Row{a}, accepted: []Row{b}, flags: unknown, found: []Row{a, b, c}, want: Differs},
		"a new change":          {sent: []Row{a}, found: []Row{changedA}, want: Differs},
		"a known change": {
			sent: []Row{a}, deleted: []Row{a}, accepted: []Row{changedA}, flags: changed, found: []Row{changedA},
			want: Agrees, counted: []Row{changedA},
		},
		"a known change in an attached partition": {
			sent: []Row{a}, deleted: []Row{a}, accepted: []Row{changedA}, flags: changed, found: []Row{changedA},
			doubts: Doubts{Attached: true}, want: Differs,
		},
	} {
		m := &model{}
		for _, r := range test.sent {
			m.totals.add(r.period())
		}
		for _, r := range test.deleted {
			m.corrections.add(period{Span: r.Span(), sum: sum{}.minus(r.period().sum)})
		}
		for _, r := range test.accepted {
			m.corrections.add(period{Span: r.Span(), sum: r.period().sum, notes: notes{flags: test.flags}})
		}

		moved := m.moved(test.found, test.doubts)
		got := moved.period(test.found[0].Minute).result()
		counted := slices.DeleteFunc(slices.Clone(test.found), func(r Row) bool { return !moved.counted(r) })
		if got != test.want || !slices.Equal(counted, test.counted) {
			t.Errorf("%s: got the agreement %d with the counted rows %v, want %d with %v", name, got, counted, test.want, test.counted)
		}
	}
}

func TestAMoveKeepsOnlyTheAlarmsThatItCannotEnd(t *testing.T) {
	sent, present, gone := Row{5, 1, 10}, Row{5, 20, 200}, Row{9, 300, 3000}
	alarm := func(r Row) period { return period{Span: r.Span(), notes: notes{unsent: 1}} }
	m := &model{totals: periods{sent.period()}, corrections: periods{alarm(present), alarm(gone)}}

	compared := m.moved([]Row{sent, present}, Doubts{})
	corrections := func() *Totals {
		return &Totals{id: 7, oid: 16384, method: compared.ageColumnHash(), periods: m.corrections}
	}
	move := &Move{
		key:         "k",
		corrections: map[Key]*Totals{KeyOf("public.compared"): corrections(), KeyOf("public.other"): corrections()},
		tables:      map[string]*MovedTable{"public.compared": compared},
	}

	stored := parseCorrections(state.CorrectionsKey.In(move.Values(), "k"))
	for name, want := range map[string]periods{"public.compared": {alarm(gone)}, "public.other": m.corrections} {
		got := stored[KeyOf(name)]
		if got == nil || got.oid != 0 || !slices.Equal(got.periods, want) {
			t.Errorf("%s: got the corrections %+v, want the alarms %+v without an OID", name, got, want)
		}
	}
}
