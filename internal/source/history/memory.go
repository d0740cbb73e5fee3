package history

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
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

// notePublished sets t.Published.
func (m *Memory) notePublished(t *table, membership replication.Membership) {
	t.Published = ""
	if m.cfg.byPattern(t.name()) {
		t.Published = membership[t.name()]
	}
}

// Expects reports whether a name is under a pattern, and the last configuration that was used would have published it too.
func (m *Memory) Expects(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.expects(name)
}

func (m *Memory) expects(name string) bool {
	wouldPublish := func(p period) bool { return p.Until == 0 && matchesAny(p.Tables, name) }
	return m.cfg.byPattern(name) && slices.ContainsFunc(m.Periods, wouldPublish)
}

// isAdded reports whether the configuration has got a name since it was last used, and no earlier one has had it.
func (m *Memory) isAdded(name string) bool {
	hadName := func(p period) bool { return matchesAny(p.Tables, name) }
	wasUsed := len(m.Periods) > 0 || len(m.Prefixes) > 0
	return wasUsed && !slices.ContainsFunc(m.Periods, hadName)
}

// isNew reports whether a table with an expected or added name was never a source. None of its rows was then sent. The caller holds the lock.
func (m *Memory) isNew(oid uint32, name string) bool {
	return m.byOID[oid] == nil && (m.expects(name) || m.isAdded(name))
}

// NewTables returns the names of the new tables of p, by OID: see isNew. Call it before See or Use, and only if the checkpoint has no gap. After
// a restore from a dump, all tables would seem new.
func (m *Memory) NewTables(p *replication.Publication) map[uint32]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	tables := map[uint32]string{}
	for oid, name := range p.Names {
		inCheckpoint := m.stored != nil && m.stored.Membership[name] == p.Membership[name] // its writer may have kept no memory
		if m.isNew(oid, name) && !inCheckpoint {
			tables[oid] = name
		}
	}
	return tables
}

// Replacement says that a name under a pattern has passed from one table to another.
type Replacement struct {
	Name        string
	OID, Former uint32
	// Renamed and FormerRenamed say that this table has only got another name, and has been published without a break.
	Renamed, FormerRenamed bool
}

// Replacements returns those between an earlier membership and p. It leaves out a table that was taken out of the publication and put back.
func (m *Memory) Replacements(was replication.Membership, p *replication.Publication) (all []Replacement) {
	m.mu.Lock()
	defer m.mu.Unlock()
	before := slices.Collect(maps.Values(was))
	for oid, name := range p.Names {
		now := p.Membership[name]
		if was[name] == "" || was[name] == now || !m.cfg.byPattern(name) {
			continue
		}
		t := m.byOID[oid]
		putBack := t != nil && t.Published != "" && t.Published != now
		i := slices.IndexFunc(m.Tables, func(t *table) bool { return t.Published == was[name] })
		if putBack || i < 0 {
			continue
		}
		former := m.Tables[i].OID
		all = append(all, Replacement{
			Name:          name,
			OID:           oid,
			Former:        former,
			Renamed:       slices.Contains(before, now),
			FormerRenamed: p.Membership[p.Names[former]] == was[name],
		})
	}
	return all
}

// limitShortLived applies kept to the tables that only the stream has shown. See would not, because they never leave a publication that it has got.
func (m *Memory) limitShortLived() {
	var shortLived []int
	for i, t := range m.Tables {
		if !t.Present && t.Published == "" && m.cfg.byPattern(t.name()) {
			shortLived = append(shortLived, i)
		}
	}
	if len(shortLived) > kept {
		oldest := shortLived[0]
		delete(m.byOID, m.Tables[oldest].OID)
		m.Tables = slices.Delete(m.Tables, oldest, oldest+1)
	}
}

// Tables says what has become of the sources of earlier configurations. Package configchange judges it.
type Tables struct {
	// Renamed are the tables that outbox names, and that exist only under another name.
	Renamed []Former
	// Former are the tables that still exist, and that the configuration neither publishes nor ignores.
	Former []Former
	// Undrained are the other entries that have left the configuration while the slot may still have rows of them.
	Undrained []string
	// Others describes the sources of the last configuration that still exist. It is empty if this configuration has or ignores any earlier source.
	Others []string
}

// Former is a table that was a source, and that the configuration neither publishes nor ignores.
type Former struct {
	Name string
	Was  string // its name as a source
}

func (f Former) String() string {
	if f.Was != f.Name {
		return fmt.Sprintf("table %s was an outbox under the name %s, and is not in outbox", f.Name, f.Was)
	}
	return fmt.Sprintf("table %s was an outbox, and is not in outbox any more", f.Name)
}

// Survey looks up the remembered tables in the catalog. Before Use, it also learns the present names of the sources.
func (m *Memory) Survey(ctx context.Context, conn *pgx.Conn, systemID string) (Tables, error) {
	if err := m.Adopt(ctx, systemID, nil, func(_ context.Context, do func(*pgx.Conn) error) error { return do(conn) }); err != nil {
		return Tables{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	named := map[string]bool{}
	for _, e := range m.cfg.Tables {
		named[e.Table] = true
	}
	var inCatalog []found
	if len(m.byOID) > 0 {
		var err error
		if inCatalog, err = query(ctx, conn, formerSQL, slices.Collect(maps.Keys(m.byOID)), slices.Collect(maps.Keys(named))); err != nil {
			return Tables{}, err
		}
	}
	exists := map[string]bool{}
	for _, t := range inCatalog {
		exists[t.Name] = true
	}
	result := Tables{Others: m.others(inCatalog)}
	for _, t := range inCatalog {
		known := m.byOID[t.OID]
		if known == nil || matchesAny(m.cfg.IgnoredTables, t.Name) {
			continue
		}
		switch was := known.name(); {
		case named[was] && !exists[was]:
			result.Renamed = append(result.Renamed, Former{t.Name, was})
		case !named[t.Name] && m.cfg.entry(t.Name) == nil:
			result.Former = append(result.Former, Former{t.Name, was})
		case !m.used:
			known.rename(t.Name)
			known.Present = true
		}
	}
	result.Undrained = slices.DeleteFunc(m.undrained(), func(table string) bool {
		return slices.ContainsFunc(result.Former, func(t Former) bool { return t.Was == table })
	})
	return result, nil
}

// others returns Tables.Others. A table is in common under its remembered name and under its present one. The caller holds the lock.
func (m *Memory) others(inCatalog []found) (others []string) {
	mentioned := slices.Concat(m.cfg.Prefixes, m.cfg.IgnoredPrefixes)
	sharesPrefix := slices.ContainsFunc(m.Prefixes, func(prefix string) bool { return hasPrefix(mentioned, prefix) })
	sharesName := slices.ContainsFunc(m.Tables, func(t *table) bool { return !m.cfg.Unlisted(t.name()) })
	if sharesPrefix || sharesName {
		return nil
	}
	for _, t := range inCatalog {
		if known := m.byOID[t.OID]; known == nil || !known.Present {
			continue
		}
		if !m.cfg.Unlisted(t.Name) {
			return nil
		}
		others = append(others, "table "+t.Name)
	}
	if hadOnlyMessages := len(m.Tables) == 0; hadOnlyMessages && len(m.cfg.Prefixes) == 0 {
		for _, prefix := range m.Prefixes {
			others = append(others, fmt.Sprintf("the messages with prefix %q", prefix))
		}
	}
	return slices.Compact(others)
}

// undrained returns the entries that have left the configuration while the slot may still have rows of them. The caller holds the lock.
func (m *Memory) undrained() (tables []string) {
	for _, p := range m.Periods {
		if m.stored != nil && (p.Until == 0 || !replication.Reached(m.stored.Pos, p.Until)) {
			tables = append(tables, slices.DeleteFunc(slices.Clone(p.Tables), func(name string) bool { return !m.cfg.Unlisted(name) })...)
		}
	}
	slices.Sort(tables)
	return slices.Compact(tables)
}

// PayloadChange says that the configuration takes the payloads of a table from another column than the last one did.
type PayloadChange struct{ Table, Was, Column string }

// PayloadChanges returns such changes. Call it before Use.
func (m *Memory) PayloadChanges() (changes []PayloadChange) {
	m.mu.Lock()
	defer m.mu.Unlock()
	use := decode.Roles[decode.RolePayload].Name
	for _, t := range m.Tables {
		entry := m.cfg.entry(t.name())
		if !t.Present || entry == nil {
			continue
		}
		last := slices.IndexFunc(m.Periods, func(p period) bool { return p.Until == 0 && matchesAny(p.Tables, t.name()) })
		unchanged := slices.ContainsFunc(m.Periods, func(p period) bool {
			return p.Until == 0 && slices.Contains(p.Tables, entry.Table) && p.Uses[use] == entry.Uses[use]
		})
		if last >= 0 && !unchanged && m.Periods[last].Uses[use] != entry.Uses[use] {
			changes = append(changes, PayloadChange{t.name(), m.Periods[last].Uses[use], entry.Uses[use]})
		}
	}
	return changes
}

// Adopt learns of sources from the checkpoint, which is all that a version without this memory has stored. It leaves out those that now has.
// connect is called only if there is something to look up.
func (m *Memory) Adopt(ctx context.Context, systemID string, now replication.Membership, connect func(context.Context, func(*pgx.Conn) error) error) error {
	var names []string
	var rows, oids []uint32 // for each name, its row of pg_publication_rel, or else its table: see replication.Membership
	m.edit(func() {
		m.on(systemID)
		if m.stored == nil || m.stored.SystemID != systemID {
			return
		}
		for _, name := range slices.Sorted(maps.Keys(m.stored.Membership)) {
			if now[name] == m.stored.Membership[name] || !strings.Contains(name, ".") || m.find(0, name) != nil {
				continue
			}
			number, _, listed := strings.Cut(m.stored.Membership[name], "/")
			oid, _ := strconv.ParseUint(number, 10, 32) // 0 finds nothing
			names, rows, oids = append(names, name), append(rows, 0), append(oids, uint32(oid))
			if listed {
				rows[len(rows)-1], oids[len(oids)-1] = uint32(oid), 0
			}
		}
		if removed := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return m.cfg.entry(name) != nil }); len(removed) > 0 {
			m.Periods = append(m.Periods, period{Tables: removed})
		}
	})
	if names == nil {
		return nil
	}
	return connect(ctx, func(conn *pgx.Conn) error {
		tables, err := query(ctx, conn, `/* walferry:adopt */ select coalesce(prrelid, relation), name
			from unnest($1::text[], $2::oid[], $3::oid[]) as w(name, listed, relation) left join pg_catalog.pg_publication_rel r on r.oid = listed
			where coalesce(prrelid, relation) <> 0`, names, rows, oids)
		m.mu.Lock()
		defer m.mu.Unlock()
		for _, t := range tables {
			m.note(t.OID, t.Name)
		}
		return err
	})
}
