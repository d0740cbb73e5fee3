package audit

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// model is a table with its totals. It knows which rows were sent.
type model struct {
	*rand.Rand
	circumstances
	rows                []Row
	unsent              map[uint64]bool // by content
	totals, corrections periods
	limit               int
}

func newModel(seed uint64) *model {
	m := &model{Rand: rand.New(rand.NewPCG(seed, 0)), circumstances: circumstances{now: 100, timeColumn: true}, unsent: map[uint64]bool{}}
	m.limit = []int{minPeriods, 8, maxPeriods}[m.IntN(3)]
	return m
}

func (m *model) someMinute() Minute { return m.now - Minute(m.IntN(12)) }

func (m *model) insert(at Minute, sent bool) {
	r := Row{at, m.Uint32(), m.Uint64()}
	m.rows, m.unsent[r.Content] = append(m.rows, r), !sent
	if sent {
		m.totals.add(r.period())
		m.totals.shrink(m.limit, m.now)
	}
}

// look compares. Under load, rows are sent just before and just after the scan.
func (m *model) look(load bool) periodChecks {
	write := func() {
		for load && m.IntN(2) == 0 {
			m.insert(m.now, true)
		}
	}
	before, found := slices.Clone(m.totals), periods{}
	write()
	for _, r := range m.rows {
		found.add(r.period())
	}
	write()
	return newChecks(m.corrections, before, m.totals, found, Always())
}

func (m *model) audit(load bool) periodChecks {
	checks := m.look(load)
	checks.confirm(m.look(load))
	checks.judge(m.circumstances)
	m.corrections = checks.corrections()
	m.corrections.shrink(m.limit, m.now)
	return checks
}

// meddling is what users do to delivered rows.
type meddling int

const (
	none meddling = iota
	deleting
	redating
	changing
	meddlings
)

// step does something harmless.
func (m *model) step(kind meddling) {
	m.insert(m.someMinute(), true)
	i := m.IntN(len(m.rows))
	switch choice := m.IntN(8); {
	case choice == 0:
		m.now++
	case choice == 1 && !m.unsent[m.rows[i].Content]: // as prune does
		m.corrections.add(period{Span: m.rows[i].Span(), sum: sum{}.minus(m.rows[i].period().sum)})
		m.rows = slices.Delete(m.rows, i, i+1)
	case choice > 3:
	case kind == deleting:
		m.rows = slices.Delete(m.rows, i, i+1)
	case kind == redating:
		m.rows[i].Minute, m.updated = m.someMinute(), true
	case kind == changing:
		content := m.Uint64()
		m.unsent[content] = m.unsent[m.rows[i].Content]
		m.rows[i].Content, m.updated = content, true
	}
}

func (m *model) unsentIn(ages Span) (n int64) {
	for _, r := range m.rows {
		if m.unsent[r.Content] && ages.contains(r.Span()) {
			n++
		}
	}
	return n
}

func (p *periodCheck) verified() bool { return p.state() == Verified || p.state() == Changed }

func (m *model) expectNoAlarm(t *testing.T, seed uint64, load bool) {
	t.Helper()
	for _, p := range m.audit(load) {
		if p.unsent > 0 {
			t.Fatalf("seed %d: a false alarm in %+v", seed, p)
		}
	}
}

// An update of the time is told from an unsent row only when the whole table agrees, so nothing else is done to the table until then.
func TestThereIsNoAlarmWhileAllRowsAreSent(t *testing.T) {
	for seed := range uint64(2000) {
		m := newModel(seed)
		for range 12 {
			kind := meddling(m.IntN(int(meddlings)))
			if kind == redating {
				m.expectNoAlarm(t, seed, false)
			}
			for range m.IntN(8) {
				m.step(kind)
			}
			m.expectNoAlarm(t, seed, m.IntN(2) == 0)
			if kind == redating {
				m.now++
				m.expectNoAlarm(t, seed, false)
			}
		}
	}
}

func TestMissingRowsExcuseNoSurplusInAnotherPeriod(t *testing.T) {
	m := newModel(1)
	m.updated = true
	for range 5 {
		m.insert(90, true)
	}
	m.rows = nil
	for range 3 {
		m.insert(95, false)
	}
	if checks := m.audit(false); checks[1].unsent != 3 {
		t.Fatalf("got %+v, want 3 unsent rows", checks)
	}
	m.rows = nil
	if p := m.audit(false)[1]; p.state() != FormerSurplus || p.unsent != 3 {
		t.Errorf("got %+v, want the alarm to outlast the rows", p)
	}
}

func TestAPeriodTakesInUncountedRowsOnlyOnce(t *testing.T) {
	m := newModel(1)
	m.insert(90, false)
	checks := m.look(false)
	checks[0].flags, checks[0].waiting = inexact, true
	checks.confirm(m.look(false))
	checks.judge(m.circumstances)
	m.corrections = checks.corrections()
	m.insert(90, false)
	if p := m.audit(false)[0]; checks[0].state() != Unknown || p.unsent != 1 {
		t.Errorf("got %+v, and then %+v; want unknown, and then an alarm", checks[0], p)
	}
}

func TestStatesAreExactUnlessUsersMeddle(t *testing.T) {
	for seed := range uint64(2000) {
		m, meddles := newModel(seed), seed%2 == 0
		kind := func() meddling {
			if !meddles {
				return none
			}
			return meddling(m.IntN(int(meddlings)))
		}
		m.updated = m.IntN(2) == 0
		for round := range 8 {
			for range m.IntN(8) {
				m.step(kind())
			}
			if m.IntN(4) == 0 {
				m.insert(m.someMinute(), false)
			}
			load := m.IntN(2) == 0
			for _, p := range m.audit(load) {
				unsent := m.unsentIn(p.Span)
				if unsent > 0 && p.verified() {
					t.Fatalf("seed %d, round %d: %+v is verified, and has unsent rows", seed, round, p)
				}
				if !meddles && !load && (p.unsent != unsent || unsent == 0 && !p.verified()) {
					t.Fatalf("seed %d, round %d: got %+v, which has %d unsent rows", seed, round, p, unsent)
				}
			}
		}
	}
}

func TestADifferenceThatDoesNotPersistIsNoAlarm(t *testing.T) {
	m := newModel(1)
	m.insert(90, false)
	checks := m.look(false)
	m.totals.add(m.rows[0].period())
	checks.confirm(m.look(false))
	checks.judge(m.circumstances)
	if checks[0].unsent > 0 || !checks[0].state().Holds() {
		t.Errorf("got %+v, want no alarm, but its rows kept", checks[0])
	}
}

// Commits that wait for a synchronous standby are sent before they are visible, so two comparisons lack the same rows.
func TestRowsThatAreNotVisibleYetAreNotTakenForDeleted(t *testing.T) {
	m := newModel(1)
	m.insert(90, true)
	m.insert(90, true)
	rows := m.rows
	m.rows = nil
	checks := m.look(false)
	checks[0].busy = true // as noteWriters does
	checks.confirm(m.look(false))
	checks.judge(m.circumstances)
	m.rows, m.corrections = rows[:1], checks.corrections()
	if p := m.audit(false)[0]; p.state().Holds() {
		t.Errorf("a false alarm in %+v", p)
	}
}
