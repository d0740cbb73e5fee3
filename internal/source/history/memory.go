package history

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"sync"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

const (
	version = 1
	// kept limits each list of former sources. The oldest go first, but never those that leave together with the newest.
	kept = 1000
	// keptBytes limits the former periods in the same way, because each may name thousands of tables.
	keptBytes = 256 << 10
)

// record is the stored form of a Memory.
type record struct {
	Version  int      `json:"version"`
	SystemID string   `json:"system_id"`
	Periods  []period `json:"periods"`  // oldest first
	Prefixes []string `json:"prefixes"` // oldest first
	Tables   []*table `json:"tables"`   // those that are no sources any more first, in the order in which they left
}

// period is a time in which entries of outbox had the same columns.
type period struct {
	Tables []string          `json:"tables"` // names and patterns
	Uses   map[string]string `json:"uses,omitempty"`
	Until  event.LSN         `json:"until,omitzero"` // the end of WAL when another configuration was first used; 0 until then
}

// table is a table that is or was a source.
type table struct {
	OID     uint32   `json:"oid"`
	Names   []string `json:"names"` // that it had as a source; the last is the latest
	Present bool     `json:"present,omitempty"`
	// Published is its last value in a replication.Membership, if it is under a pattern. It tells which table a checkpoint means by a name.
	Published string `json:"published,omitempty"`
}

func (t *table) name() string { return t.Names[len(t.Names)-1] }

func (t *table) rename(to string) {
	t.Names = append(newest(slices.DeleteFunc(t.Names, func(name string) bool { return name == to })), to)
}

// Memory is what is known of the sources of a database. It is safe for concurrent use.
type Memory struct {
	cfg *Config
	key string

	mu sync.Mutex
	record
	byOID      map[uint32]*table
	stored     *checkpoint.Checkpoint // as it was at Load; may be nil
	unreadable []byte                 // what was stored in place of the record
	encoded    state.Values           // nil after a change
	changed    bool
	used       bool // Use was called since Load
}

// New returns a Memory that knows only today's configuration. key is that of the checkpoint.
func New(cfg *Config, key string) *Memory {
	return &Memory{cfg: cfg, key: key, record: record{Version: version}, byOID: map[uint32]*table{}}
}

// Load replaces what m knows by what a store has.
func (m *Memory) Load(values state.Values) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stored, _ = checkpoint.Parse(values[m.key]) // without a checkpoint there is less to know
	m.record, m.unreadable, m.encoded, m.changed, m.used = record{}, nil, nil, false, false
	if value := state.SourcesKey.In(values, m.key); json.Unmarshal(value, &m.record) != nil || !m.valid() {
		m.record, m.unreadable = record{Version: version}, value
	}
	m.index()
	for _, t := range m.Tables {
		if t.Present && t.Published == "" && m.stored != nil { // releases up to 0.6.0 drop the field
			m.notePublished(t, m.stored.Membership)
		}
	}
}

func (r *record) valid() bool {
	return r.Version == version && !slices.ContainsFunc(r.Tables, func(t *table) bool { return t == nil || len(t.Names) == 0 })
}

func (m *Memory) index() {
	m.byOID = make(map[uint32]*table, len(m.Tables))
	for _, t := range m.Tables {
		m.byOID[t.OID] = t
	}
}

// edit calls change with the lock held, and notes whether it has changed the record.
func (m *Memory) edit(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	before := m.encode()
	change()
	m.index()
	if !slices.Equal(before, m.encode()) {
		m.encoded, m.changed = nil, true
	}
}

func (m *Memory) encode() []byte {
	value, _ := json.Marshal(&m.record) // marshaling strings and numbers cannot fail
	return value
}

// on forgets what is known of another cluster, where OIDs and LSNs mean something else. The caller holds the lock.
func (m *Memory) on(systemID string) {
	if m.SystemID != systemID {
		m.record = record{Version: version, SystemID: systemID}
	}
}

// Use notes that today's configuration is in use from the end of WAL on, and which tables it finds in the publication.
func (m *Memory) Use(systemID string, walEnd event.LSN, p *replication.Publication) {
	m.edit(func() {
		m.on(systemID)
		m.usePeriods(walEnd)
		m.used = true
		former := slices.DeleteFunc(m.Prefixes, func(prefix string) bool { return slices.Contains(m.cfg.Prefixes, prefix) })
		m.Prefixes = append(newest(former), m.cfg.Prefixes...)
	})
	m.See(p)
}

func newest[T any](list []T) []T { return list[max(0, len(list)-kept):] }

// usePeriods ends the period of each entry that today's configuration has changed or removed, and begins those of its own entries.
func (m *Memory) usePeriods(walEnd event.LSN) {
	var past, ended, current []period
	uses := make(map[string]map[string]string, len(m.cfg.Tables))
	for _, e := range m.cfg.Tables {
		uses[e.Table] = e.Uses
		i := slices.IndexFunc(current, func(p period) bool { return maps.Equal(p.Uses, e.Uses) })
		if i < 0 {
			i, current = len(current), append(current, period{Uses: e.Uses})
		}
		current[i].Tables = append(current[i].Tables, e.Table)
	}
	for _, p := range m.Periods {
		if p.Until != 0 {
			past = append(past, p)
			continue
		}
		p.Tables = slices.DeleteFunc(p.Tables, func(name string) bool { return uses[name] != nil && maps.Equal(uses[name], p.Uses) })
		p.Until = walEnd
		if len(p.Tables) > 0 {
			ended = append(ended, p)
		}
	}
	former := slices.Concat(newest(past), ended)
	m.Periods = slices.Concat(newestThatFit(former), current)
}

// newestThatFit applies keptBytes to periods that have ended.
func newestThatFit(periods []period) []period {
	size := 0
	for i, p := range slices.Backward(periods) {
		encoded, _ := json.Marshal(p) // marshaling strings and numbers cannot fail
		size += len(encoded)
		endedLast := p.Until == periods[len(periods)-1].Until
		if size > keptBytes && !endedLast {
			return periods[i+1:]
		}
	}
	return periods
}

// See notes which tables are sources now.
func (m *Memory) See(p *replication.Publication) {
	m.edit(func() {
		var present []*table
		for _, oid := range slices.Sorted(maps.Keys(p.Names)) {
			t := cmp.Or(m.byOID[oid], &table{OID: oid})
			t.rename(p.Names[oid])
			m.notePublished(t, p.Membership)
			present = append(present, t)
		}
		var past, left []*table
		for _, t := range m.Tables {
			switch {
			case p.Names[t.OID] != "":
			case t.Present:
				left = append(left, t)
			default:
				past = append(past, t)
			}
		}
		if len(left) > 0 {
			past = newest(past)
		}
		m.Tables = slices.Concat(past, left, present)
		for _, t := range m.Tables {
			t.Present = p.Names[t.OID] != ""
		}
	})
}

// Align makes checkpoint c, which may be nil, comparable with the publication p. It changes c only if a table was renamed since, and also
// taken out of the publication and put back. By its name alone, that would pass for a new table, and for no gap.
func (m *Memory) Align(c *checkpoint.Checkpoint, p *replication.Publication) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for oid, name := range p.Names {
		t := m.byOID[oid]
		if c == nil || t == nil || !t.Present || c.Membership[name] != "" {
			continue
		}
		for _, former := range slices.Backward(t.Names) {
			if row := c.Membership[former]; row != "" {
				if row != p.Membership[name] && p.Membership[former] == "" {
					c.Membership[name] = row
				}
				break
			}
		}
	}
}

// note remembers a table that was a source under a name. The caller holds the lock.
func (m *Memory) note(oid uint32, name string) {
	if t := m.byOID[oid]; t != nil && !slices.Contains(t.Names, name) { // only the catalog tells which name is the latest
		t.Names = newest(slices.Insert(t.Names, len(t.Names)-1, name))
		m.encoded = nil
		m.changed = true
	}
	if m.byOID[oid] == nil {
		m.byOID[oid] = &table{OID: oid, Names: []string{name}}
		m.Tables, m.encoded, m.changed = append(m.Tables, m.byOID[oid]), nil, true
		m.limitShortLived()
	}
}

// Names returns the names that each present or former table has had as a source, by its OID.
func (m *Memory) Names() map[uint32][]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	names := map[uint32][]string{}
	for _, t := range m.Tables {
		names[t.OID] = slices.Clone(t.Names)
	}
	return names
}

// Changed reports whether the memory must be written even if the bridge makes no progress.
func (m *Memory) Changed() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

// Beside returns a value for checkpoint.Keeper.Beside, which stores the memory with the values of other.
func (m *Memory) Beside(other func(*checkpoint.Checkpoint) state.Values) func(*checkpoint.Checkpoint) state.Values {
	return func(c *checkpoint.Checkpoint) state.Values {
		values := maps.Clone(other(c))
		m.mu.Lock()
		defer m.mu.Unlock()
		m.changed = false
		if m.encoded == nil {
			m.encoded = state.Values{state.SourcesKey.Of(m.key): m.encode()}
			if m.unreadable != nil {
				m.encoded[state.AsideKey(m.unreadable).Of(m.key)] = m.unreadable
			}
		}
		maps.Copy(values, m.encoded)
		return values
	}
}

// HadPrefix reports whether a configuration is known to have published logical messages.
func (m *Memory) HadPrefix() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.Prefixes) > 0
}
