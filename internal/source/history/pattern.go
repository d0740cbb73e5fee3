package history

import (
	"maps"
	"slices"

	"github.com/walferry/walferry/replication"
)

// byPattern reports whether a pattern publishes a table, and no entry names it.
func (c *Config) byPattern(table string) bool {
	if len(c.Tables) == 0 || !isPattern(c.Tables[len(c.Tables)-1].Table) { // patterns come last
		return false
	}
	e := c.entry(table)
	return e != nil && isPattern(e.Table)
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

// isNew reports whether a table with an expected name was never a source. No checkpoint then covers an event of it. The caller holds the lock.
func (m *Memory) isNew(oid uint32, name string) bool { return m.byOID[oid] == nil && m.expects(name) }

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
