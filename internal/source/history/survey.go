package history

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/replication"
)

// Tables says what has become of the sources of earlier configurations. Package edit judges it.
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

// OthersAmong returns Tables.Others without a memory. last has the names and patterns of the last configuration.
func (c *Config) OthersAmong(ctx context.Context, conn *pgx.Conn, last []string) (others []string, _ error) {
	ignoresOne := slices.ContainsFunc(last, func(name string) bool { return matchesAny(c.IgnoredTables, name) })
	if len(last) == 0 || ignoresOne || c.Shared(last) != "" {
		return nil, nil
	}
	inCatalog, err := query(ctx, conn, formerSQL, []uint32{}, last)
	for _, t := range inCatalog {
		others = append(others, "table "+t.Name)
	}
	return others, err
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
