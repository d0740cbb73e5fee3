package monitor

import "github.com/walferry/walferry/internal/event"

// keptHalt is a halt that outlasts the sessions which try to get past it.
type keptHalt struct {
	at     event.Position
	record Record
}

// KeepHalt makes Status report the present halt until EndHalt, whatever sessions enter meanwhile.
// If a halt is kept already, it keeps the time at which that began.
func (m *Monitor) KeepHalt(at event.Position) {
	m.mu.Lock()
	defer m.mu.Unlock()
	kept := &keptHalt{at: at, record: m.status}
	if m.kept != nil {
		kept.record.Since = m.kept.record.Since
	}
	m.kept = kept
}

// KeptHalt returns the position of the halt that is kept, if there is one.
func (m *Monitor) KeptHalt() (at event.Position, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.kept == nil {
		return event.Position{}, false
	}
	return m.kept.at, true
}

// EndHalt makes Status report what the sessions have entered.
func (m *Monitor) EndHalt() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.kept = nil
}

// shown returns the record as Status reports it. The caller holds the lock.
func (m *Monitor) shown() Record {
	r := m.status
	if m.kept == nil {
		return r
	}
	halt := &m.kept.record
	r.Enter(halt.State)
	r.Since = halt.Since
	r.Hint = halt.Hint
	r.LastError = halt.LastError
	r.Oldest = halt.Oldest
	r.Holder = halt.Holder
	r.Local.Halt = halt.Local.Halt
	return r
}
