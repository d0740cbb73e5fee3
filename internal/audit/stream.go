package audit

import (
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// Stream keeps the totals of the rows that a slot sends, for the writer of its checkpoint. It is safe for concurrent
// use. A nil *Stream counts nothing.
type Stream struct {
	key     string   // of the checkpoint
	sources []*Table // by decode.Event.Source

	// mu guards the fields below.
	mu sync.Mutex
	// record has the totals without the rows in recent.
	record
	// recent has the rows that were counted since the complete record was last encoded. They are stored as a second,
	// smaller value.
	recent map[Key]*Totals
	// names has the schema.table of the tables of the last call of Follow, by OID.
	names map[uint32]string
	// unnamed has the totals that had no name at the last call of EndDropped.
	unnamed []Key
	// suspended has the OIDs of the tables that get no totals.
	suspended []uint32
	// inflight has the rows that were sent and are not counted yet, in the order of the WAL.
	inflight []inflightRow

	// layout and layoutKey cache the table of the last event.
	layout    *decode.Layout
	layoutKey Key

	// values are the encoded forms that Beside returns.
	values state.Values
	// counted is true if rows were counted since values was encoded.
	counted bool
	// needsFullWrite is true after any other change, which the value of the recent rows cannot express.
	needsFullWrite bool
	// recentBytes is the size of all values of recent rows since the complete record was encoded.
	recentBytes int
}

type inflightRow struct {
	Row
	table Key
	at    position
}

// NewStream returns a Stream without totals. sources has the configured tables and patterns, and key is that of the
// checkpoint.
func NewStream(sources []*Table, key string) *Stream {
	s := &Stream{key: key, sources: sources, recent: map[Key]*Totals{}, needsFullWrite: true}
	s.record = record{Version: version, ID: rand.Text()[:13], tables: map[Key]*Totals{}}
	return s
}

// Resume continues the totals among the stored values, if they belong to their checkpoint and hold on the server.
func (s *Stream) Resume(values state.Values, server checkpoint.ServerState) {
	if s == nil {
		return
	}
	r, c, err := load(values, s.key)
	if r == nil || err != nil {
		return
	}
	shared, err := c.CommonHistory(server)
	if err != nil || r.Last.Commit >= min(shared, server.WALEnd) { // later rows could have the positions of counted ones
		return
	}
	s.record = *r
	s.needsFullWrite = false
	s.endReplaced(c.Membership, server.Membership)
	if c.Timeline != server.Timelines.Current() { // a failover may have brought back rows that prune has subtracted
		s.NoteUncounted()
	}
}

// Send calls send, which hands ev or its dead letter to the sink. If that succeeds, the row is counted once it is
// acknowledged. Only one goroutine may call it.
func (s *Stream) Send(ev *decode.Event, send func() error) error {
	if ev.Layout.Table == "" { // a logical message has no row
		return send()
	}
	source := s.sources[ev.Source]
	row := inflightRow{Row: source.Row(ev), at: position{Commit: ev.Position.CommitLSN, Index: ev.Position.Index}}
	if err := send(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if ev.Layout != s.layout {
		s.layout = ev.Layout
		s.layoutKey = s.keyOf(ev.Layout, source)
	}
	row.table = s.layoutKey
	s.inflight = append(s.inflight, row)
	return nil
}

// Acknowledge counts the rows that p covers, and returns how many are still in flight.
func (s *Stream) Acknowledge(p replication.Progress) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	done := 0
	limit := periodsEach(len(s.tables))
	for _, row := range s.inflight {
		if !p.Covers(row.at.Commit, row.at.Index) {
			break
		}
		done++
		if !s.Last.before(row.at) || s.tables[row.table] == nil { // stored totals may be ahead of their checkpoint
			continue
		}
		recent := s.recent[row.table]
		if recent == nil {
			recent = &Totals{}
			s.recent[row.table] = recent
		}
		recent.Add(row.Row, limit)
		s.Last = row.at
		s.counted = true
	}
	s.inflight = slices.Delete(s.inflight, 0, done)
	return len(s.inflight)
}

// Recovered adds the rows that a recovery has published. It has looked at other rows too, of which the bridge may have
// sent some after its checkpoint. If all is true, it has looked at every row instead, and the totals are new.
func (s *Stream) Recovered(f *Findings, all bool) {
	s.edit(func(key Key, t *Totals) {
		found := f.of(key)
		rows := found.published
		if all {
			rows = found.seen
			t.NoteUncounted(found.leftOut)
		} else if n := len(found.seen); n > 0 {
			t.NoteUncounted(found.seen[0].With(found.seen[n-1].Span))
		}
		for _, p := range rows {
			t.periods.add(p)
		}
	})
}

// NoteUncounted is Totals.NoteUncounted for all tables and ages.
func (s *Stream) NoteUncounted() {
	s.edit(func(_ Key, t *Totals) { t.NoteUncounted(Always()) })
}

// Withdraw forgets all that was counted, because the broker has lost some of it.
func (s *Stream) Withdraw() {
	s.edit(func(key Key, t *Totals) {
		t.Withdraw()
		delete(s.recent, key)
	})
}

func (s *Stream) edit(change func(Key, *Totals)) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, t := range s.tables {
		change(key, t)
	}
	s.needsFullWrite = true
}

// Changed reports whether the totals must be written even if the bridge makes no progress.
func (s *Stream) Changed() bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.needsFullWrite
}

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

// BeginNew begins the totals of a table of which no row was sent so far. Each row that they do not count is then unsent.
func (s *Stream) BeginNew(oid uint32, name string) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()

	source, named := s.sourceOf(name), s.tables[KeyOf(name)]
	switch {
	case source != nil && !source.ByOID:
		s.begin(KeyOf(name), oid, source, basisOfNewTable())
	case named == nil || named.oid != oid:
		s.begin(keyOfOID(oid), oid, source, basisOfNewTable())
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

// Beside returns a checkpoint.Keeper.Beside that adds the totals to the values of another one.
func (s *Stream) Beside(other func(*checkpoint.Checkpoint) state.Values) func(*checkpoint.Checkpoint) state.Values {
	if s == nil {
		return other
	}
	return func(c *checkpoint.Checkpoint) state.Values {
		values := state.Values{}
		maps.Copy(values, other(c))
		s.Acknowledge(c.Progress())
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.counted || s.needsFullWrite {
			s.encodeChanges()
		}
		c.Totals = fmt.Sprintf("%s/%d", s.ID, s.Serial)
		maps.Copy(values, s.values)
		return values
	}
}

// encodeChanges brings s.values up to date. It encodes only the recent rows, until these have cost as many bytes as the
// complete value.
func (s *Stream) encodeChanges() {
	s.Serial++
	if !s.needsFullWrite && s.recentBytes < len(state.TotalsKey.In(s.values, s.key)) {
		value := s.encode(s.recent)
		s.values[state.RecentTotalsKey.Of(s.key)] = value
		s.recentBytes += len(value)
		s.counted = false
		return
	}
	s.add(s.recent)
	clear(s.recent)
	shrinkAll(s.tables)
	s.Extends = 0
	s.values = state.Values{state.TotalsKey.Of(s.key): s.encode(s.tables)}
	s.Extends = s.Serial
	s.recentBytes = 0
	s.counted = false
	s.needsFullWrite = false
}
