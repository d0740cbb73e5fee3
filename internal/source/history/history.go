package history

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
)

// Table implements decode.History.
func (m *Memory) Table(r decode.Relation) (schema, name string, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	t := m.byOID[r.OID]
	if t != nil && slices.Contains(t.Names, r.Schema+"."+r.Name) {
		t = m.successor(t)
	}
	if t != nil && t.Present {
		return strings.Cut(t.name(), ".")
	}
	return "", "", false
}

// Now returns the present name of the table that a dead letter is from, or of the table that has replaced it. oid may be that of a partition.
func (m *Memory) Now(oid uint32, name string) (_ string, replaced bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	was := m.find(oid, name)
	if was == nil {
		return name, false
	}
	if t := m.successor(was); t.Present && t.name() != name && m.cfg.entry(t.name()) != nil {
		name = t.name()
	}
	return name, !was.Present
}

// successor returns t if it is a source, or else the last of the tables that have taken each other's names after it.
func (m *Memory) successor(t *table) *table {
	for i := 0; i < len(m.Tables) && !t.Present; i++ {
		if next := m.Tables[i]; slices.Contains(next.Names, t.name()) && (next.Present || i > slices.Index(m.Tables, t)) {
			t = next
		}
	}
	return t
}

// find returns the table that had a name, or nil. If several had it, and none has that OID, the one that has it now comes first.
func (m *Memory) find(oid uint32, name string) (found *table) {
	if t := m.byOID[oid]; t != nil && slices.Contains(t.Names, name) {
		return t
	}
	for _, t := range m.Tables {
		if t.Present && t.name() == name {
			return t
		}
		if slices.Contains(t.Names, name) {
			found = t
		}
	}
	return found
}

// Column implements decode.History. A row is read as the latest configuration read it whose columns it has. That holds only for rows from before
// the next configuration was first used: in a later row, a column is missing because of a change that nobody has told walferry of.
func (m *Memory) Column(t decode.Table, r decode.Relation, column string) (was string, until event.LSN) {
	now := t.Schema + "." + t.Name
	e := m.cfg.entry(now)
	if e == nil {
		return "", 0
	}
	if former := e.Former[column]; slices.Contains(r.Columns, former) {
		return former, math.MaxUint64
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	earlier, has := m.earlierPeriods(now, r)
	isNew := !slices.ContainsFunc(earlier, has) // the table may then lack what was added to the other tables at the same time
	for _, p := range slices.Backward(earlier) {
		was, ok := p.standIn(e.Uses, column)
		wasUnused := was == ""
		rowFitsPeriod := has(p) && (wasUnused || slices.Contains(r.Columns, was))
		newTableMayLackIt := isNew && wasUnused
		if ok && (rowFitsPeriod || newTableMayLackIt) {
			return was, cmp.Or(p.Until, math.MaxUint64)
		}
	}
	return "", 0
}

// earlierPeriods returns the periods of earlier configurations, oldest first. has reports whether one of them published r, which is the
// table now of today's configuration. The caller holds the lock.
func (m *Memory) earlierPeriods(now string, r decode.Relation) (earlier []period, has func(period) bool) {
	names := []string{now, r.Schema + "." + r.Name}
	if known := m.find(r.OID, now); known != nil {
		names = append(names, known.Names...)
	}
	has = func(p period) bool {
		return slices.ContainsFunc(names, func(name string) bool { return matchesAny(p.Tables, name) })
	}
	earlier = slices.DeleteFunc(slices.Clone(m.Periods), func(p period) bool {
		isTodays := p.Until == 0 && m.used
		return isTodays || p.Uses == nil
	})
	return earlier, has
}

// FormerPayload tells a decoder which column of r had the payloads before the configured one, and until when.
func (m *Memory) FormerPayload(t decode.Table, r decode.Relation) (column string, until event.LSN) {
	m.mu.Lock()
	defer m.mu.Unlock()
	earlier, has := m.earlierPeriods(t.Schema+"."+t.Name, r)
	for _, p := range slices.Backward(earlier) {
		was := p.Uses[decode.Roles[decode.RolePayload].Name]
		hasEnded := p.Until != 0
		if hasEnded && was != t.Columns[decode.RolePayload].Name && has(p) {
			return was, p.Until
		}
	}
	return "", 0
}

// standIn returns the one column that p had for all that a column does in uses, or "" if p did none of that and none of it needs a value.
func (p *period) standIn(uses map[string]string, column string) (was string, ok bool) {
	for use, name := range uses {
		switch earlier := p.Uses[use]; {
		case name != column, earlier == "" && strings.HasSuffix(use, Optional):
		case earlier == "", was != "" && was != earlier:
			return "", false
		default:
			was = earlier
		}
	}
	return was, true
}
