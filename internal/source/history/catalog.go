package history

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/replication"
)

// namesSQL finds the tables whose name, without its schema, is like one of $1 apart from case and quotes.
const namesSQL = `/* walferry:names */ select c.oid, nspname || '.' || relname
	from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace
	where relkind in ('r', 'p') and relpersistence <> 't' and not relispartition and nspname not in ('pg_catalog', 'information_schema')
		and replace(relname::text, '"', '') collate "default" ilike any($1::text[]) order by 2`

// formerSQL finds the tables with the OIDs $1 or the names $2. A partition has the name of its root.
const formerSQL = `/* walferry:former */ select w.oid, nspname || '.' || relname from (select unnest($1::oid[]) union
		select c.oid from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace where nspname || '.' || relname = any($2::text[])) as w(oid)
	join pg_catalog.pg_class c on c.oid = coalesce(pg_catalog.pg_partition_root(w.oid), w.oid) and relkind in ('r', 'p')
	join pg_catalog.pg_namespace s on s.oid = relnamespace order by 2`

// A found is a table in the catalog.
type found struct {
	OID  uint32
	Name string
}

func query(ctx context.Context, conn *pgx.Conn, sql string, args ...any) ([]found, error) {
	rows, _ := conn.Query(ctx, sql, args...) // CollectRows returns the error
	tables, err := pgx.CollectRows(rows, pgx.RowToStructByPos[found])
	if err != nil {
		return nil, fmt.Errorf("look up the names of the outbox tables: %w", err)
	}
	return tables, nil
}

// CheckNames fails if a table that is not published differs from an entry of outbox only by case or quotes. Otherwise it returns the
// patterns that match no table.
func (c *Config) CheckNames(ctx context.Context, conn *pgx.Conn) (unmatched []string, _ error) {
	if len(c.Tables) == 0 {
		return nil, nil
	}
	like := map[string]bool{}
	named := map[string]bool{}
	for _, e := range c.Tables {
		_, name, _ := strings.Cut(e.Table, ".")
		like[quote.Like(strings.ReplaceAll(name, `"`, ""))] = true
		named[e.Table] = true
	}
	tables, err := query(ctx, conn, namesSQL, slices.Sorted(maps.Keys(like)))
	if err != nil {
		return nil, err
	}
	for _, t := range tables {
		if named[t.Name] || !c.Unlisted(t.Name) {
			continue
		}
		if twin := c.twinOf(t.Name); twin != "" {
			return nil, twinError(t.Name, twin)
		}
	}
	for _, e := range c.Tables {
		if isPattern(e.Table) && !slices.ContainsFunc(tables, func(t found) bool { return matches(e.Table, t.Name) }) {
			unmatched = append(unmatched, e.Table)
		}
	}
	return unmatched, nil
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
