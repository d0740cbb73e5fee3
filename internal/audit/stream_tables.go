package audit

import (
	"fmt"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/replication"
)

// Under a pattern, the WAL and the catalog may give one name to different tables, and either may be ahead. So the
// totals of such a table have its OID, and count only its rows. They get the key of its name once the catalog shows it.

// keyOfOID returns the Key of a table that Follow has not named. No name gives it, because names have a dot.
func keyOfOID(oid uint32) Key { return KeyOf(fmt.Sprint(oid)) }

// keyOf returns the Key of the totals that count the rows of a layout. The caller holds the lock.
func (s *Stream) keyOf(l *decode.Layout, source *Table) Key {
	if name := s.names[l.OID]; name != "" { // the row may have been written under another name
		return KeyOf(name)
	}
	if source.ByOID {
		return keyOfOID(l.OID)
	}
	return KeyOf(l.Schema + "." + l.Table)
}

// BeginNew begins the totals of a table under a pattern, of which no row was sent so far. Each row that they do not
// count is then unsent.
func (s *Stream) BeginNew(oid uint32, name string) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if named := s.tables[KeyOf(name)]; named == nil || named.oid != oid {
		s.begin(keyOfOID(oid), oid, s.sourceOf(name), basisOfNewTable())
	}
}

// Follow begins totals for the tables of p that have none, and ends those of tables that have left it. bases may be
// nil: see NewTotals.
func (s *Stream) Follow(p *replication.Publication, bases map[Key]Basis) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	present := map[Key]uint32{}
	for oid, name := range p.Names {
		present[KeyOf(name)] = oid
	}
	for key, t := range s.tables {
		hasNoName := key == keyOfOID(t.oid) // the table may be newer than p
		if oid, ok := present[key]; !hasNoName && (!ok || !t.belongTo(oid)) {
			s.end(key)
		}
	}
	for oid, name := range p.Names {
		if s.names[oid] != name {
			key := KeyOf(name)
			s.move(keyOfOID(oid), key)
			s.begin(key, oid, s.sourceOf(name), bases[key])
		}
	}
	s.names = p.Names
	s.layout = nil
}

// Suspend ends the totals of a table under a pattern, and begins no others in this session.
func (s *Stream) Suspend(oid uint32) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.suspended = append(s.suspended, oid)
	for key, t := range s.tables {
		if t.oid == oid {
			s.end(key)
		}
	}
}

// EndDropped ends the totals of tables that were dropped before Follow could name them. Call it after each check of
// the catalog. It spares those that have begun since the last call, because the check may be older than their table.
func (s *Stream) EndDropped() {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range s.unnamed {
		s.end(key)
	}
	s.unnamed = nil
	for key, t := range s.tables {
		if key == keyOfOID(t.oid) {
			s.unnamed = append(s.unnamed, key)
		}
	}
}

// endReplaced ends the totals without an OID, as earlier releases store them, if their name may have passed to another
// table under a pattern.
func (s *Stream) endReplaced(was, now replication.Membership) {
	for name, published := range was {
		t := s.tables[KeyOf(name)]
		if t == nil || t.oid != 0 || published == now[name] {
			continue
		}
		if source := s.sourceOf(name); source != nil && source.ByOID {
			s.end(KeyOf(name))
		}
	}
}

// BeganNew is Counts.BeganNew.
func (s *Stream) BeganNew(oid uint32, name string) bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return Counts{Totals: s.tables}.BeganNew(oid, name)
}

// BeganNew reports whether a table has the totals of Stream.BeginNew.
func (c Counts) BeganNew(oid uint32, name string) bool {
	isNew := func(t *Totals) bool { return t != nil && t.oid == oid && t.basis == basisOfNewTable() }
	return isNew(c.Totals[keyOfOID(oid)]) || isNew(c.Totals[KeyOf(name)])
}

// sourceOf returns the entry of the configuration for schema.table, or nil. Patterns come last in s.sources.
func (s *Stream) sourceOf(name string) *Table {
	schema, table, _ := strings.Cut(name, ".")
	i := slices.IndexFunc(s.sources, func(t *Table) bool { return t.Matches(schema, table) })
	if i < 0 {
		return nil
	}
	return s.sources[i]
}

// begin gives a table new totals, unless it has some that fit.
func (s *Stream) begin(key Key, oid uint32, t *Table, b Basis) {
	old := s.tables[key]
	noRoom := old == nil && len(s.tables) >= MaxTables
	if t == nil || noRoom || slices.Contains(s.suspended, oid) {
		return
	}
	if !old.Fit(t) {
		s.end(key)
		s.tables[key] = NewTotals(t, b)
		s.needsFullWrite = true
	}
	if !t.ByOID {
		oid = 0
	}
	if s.tables[key].oid != oid {
		s.tables[key].oid = oid
		s.needsFullWrite = true
	}
}

// move gives another key to totals, if they exist.
func (s *Stream) move(from, to Key) {
	if s.tables[from] == nil {
		return
	}
	s.end(to)
	s.tables[to] = s.tables[from]
	if recent := s.recent[from]; recent != nil {
		s.recent[to] = recent
	}
	s.redirect(from, to)
	s.end(from)
}

// end removes totals, if they exist. Their rows in flight will not count for the next table with that key.
func (s *Stream) end(key Key) {
	if s.tables[key] == nil {
		return
	}
	delete(s.tables, key)
	delete(s.recent, key)
	s.redirect(key, keyOfOID(0))
	s.needsFullWrite = true
}

func (s *Stream) redirect(from, to Key) {
	for i := range s.inflight {
		if s.inflight[i].table == from {
			s.inflight[i].table = to
		}
	}
}
