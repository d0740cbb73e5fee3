package audit

import "testing"

// alter gives all rows other hashes, an earlier time, both or neither, and returns the audit that notices the new column.
func (m *model) alter(load bool) periodChecks {
	rehashes := m.IntN(2) == 0
	shift := Minute(m.IntN(3))
	for i := range m.rows {
		m.rows[i].Minute -= shift
		if rehashes {
			m.rows[i].ID = m.Uint32()
		}
	}
	checks := m.look(load)
	checks.flag(altered, Always())
	checks.confirm(m.look(load))
	checks.judge(m.circumstances)
	m.corrections = checks.corrections()
	return checks
}

func TestAnAlteredColumnHidesNoSurplus(t *testing.T) {
	for seed := range uint64(3000) {
		m := newModel(seed)
		for range 1 + m.IntN(30) {
			m.step(none)
		}
		want := int64(m.IntN(3))
		for range want {
			m.insert(m.someMinute(), false)
		}
		first := m.alter(m.IntN(2) == 0)
		m.now++
		for i, checks := range []periodChecks{first, m.audit(false), m.audit(false)} {
			var got int64
			for _, p := range checks {
				got += p.unsent
				kept := p.state().Holds() || p.stillFilling()
				if m.unsentIn(p.Span) > 0 && !kept {
					t.Fatalf("seed %d, audit %d: a surplus is hidden in %+v", seed, i, p)
				}
				if want == 0 && i > 0 && kept {
					t.Fatalf("seed %d, audit %d: %+v holds its rows, although all were sent", seed, i, p)
				}
			}
			mayCountTwice := want > 0 && m.limit < maxPeriods // an alarm stays if its period is merged with the one that its rows came from
			if (got > want && !mayCountTwice) || (got < want && i > 0) {
				t.Fatalf("seed %d, audit %d: got %d unsent rows, want %d", seed, i, got, want)
			}
		}
	}
}

// The two rows of minute 90 move to minute 89, which gets the alarm. The unsent row moves to minute 90.
func TestAPartialRepairReleasesNoAlteredPeriod(t *testing.T) {
	m := newModel(1)
	m.insert(90, true)
	m.insert(90, true)
	m.insert(91, false)
	for i := range m.rows {
		m.rows[i].Minute--
		m.corrections.add(period{Span: m.rows[i].Span(), notes: notes{flags: altered}})
	}
	checks := m.audit(false)
	checks[0].correct(period{sum: checks[0].found}, sum{})
	checks[1].correct(period{sum: checks[1].found, notes: notes{flags: doubted}}, sum{})
	m.corrections = checks.corrections()
	if p := m.audit(false)[1]; !p.state().Holds() {
		t.Errorf("got %+v, want its row kept", p)
	}
}
