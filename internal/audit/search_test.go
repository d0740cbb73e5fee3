package audit

import (
	"slices"
	"testing"
)

// searchIn offers the rows of a period to its search, and returns the state of each.
func (m *model) searchIn(p *periodCheck, doubts func(Row) bool) map[Row]PeriodState {
	s := p.newSearch()
	if s == nil {
		return nil
	}
	doubted := map[Row]bool{}
	for _, r := range m.rows {
		if p.contains(r.Span()) {
			doubted[r] = doubts(r)
			s.offer(r.period().sum, doubted[r])
		}
	}
	states := map[Row]PeriodState{}
	for r := range doubted {
		states[r] = s.state(r, doubted[r])
	}
	return states
}

// Users delete, change and move rows, periods become unknown and are merged, and the streak may be wrong. The flags pass through their stored form.
func TestTheSearchNeverClearsAnUnsentRow(t *testing.T) {
	var cleared, onceUnknown int
	for seed := range uint64(1000) {
		m := newModel(seed)
		for round := range 8 {
			for range m.IntN(8) {
				m.step(meddling(m.IntN(int(meddlings))))
			}
			older := slices.Clone(m.rows)
			at := m.someMinute()
			for range m.IntN(3) {
				m.insert(at, false)
			}
			if m.IntN(4) == 0 {
				m.corrections.add(period{Span: at.span(), notes: notes{flags: []flags{inexact, altered}[m.IntN(2)]}})
			}
			stored, err := ParseTotals((&Totals{periods: m.corrections}).Bytes())
			if err != nil {
				t.Fatal(err)
			}
			m.corrections = stored.periods
			checks := m.audit(m.IntN(4) == 0)
			if m.IntN(4) == 0 { // only the repair's snapshot has this row
				m.insert(at, false)
			}
			doubts := []func(Row) bool{
				func(Row) bool { return false },
				func(Row) bool { return m.IntN(2) == 0 },
				func(r Row) bool { return m.unsent[r.Content] },
				func(r Row) bool { return !slices.Contains(older, r) },
			}[m.IntN(4)]
			for _, p := range checks {
				if p.has(unknown) && p.state() == Surplus {
					onceUnknown++
				}
				for r, v := range m.searchIn(&p, doubts) {
					if v != Verified && v != Changed {
						continue
					}
					cleared++
					if m.unsent[r.Content] {
						t.Fatalf("seed %d, round %d: an unsent row is cleared in %+v", seed, round, p)
					}
				}
			}
		}
	}
	if cleared < 300 || onceUnknown < 300 {
		t.Errorf("only %d rows were cleared, and %d alarms were in unknown periods", cleared, onceUnknown)
	}
}

func TestTheSearchFindsOneRowOrTheDoubtedOnes(t *testing.T) {
	for name, c := range map[string]struct {
		unsent  int
		doubted bool
		flags   flags
		others  PeriodState
	}{
		"one row":                 {1, false, 0, Verified},
		"one among changed rows":  {1, false, changed, Changed},
		"doubted rows":            {3, true, 0, Verified},
		"two rows without doubt":  {2, false, 0, Unknown},
		"an unknown period":       {1, true, unknown, Unknown},
		"an inexact period":       {1, true, inexact, Unknown},
		"the doubts of a release": {1, true, retired, Unknown},
	} {
		m := newModel(1)
		for i := range 10 {
			m.insert(90, i >= c.unsent)
		}
		p := m.audit(false)[0]
		p.flags |= c.flags
		states := m.searchIn(&p, func(r Row) bool { return c.doubted && m.unsent[r.Content] })
		for _, r := range m.rows {
			want := c.others
			if m.unsent[r.Content] && want != Unknown {
				want = Surplus
			}
			if got := states[r]; got != want {
				t.Errorf("%s: got state %d, want %d", name, got, want)
			}
		}
	}
}
