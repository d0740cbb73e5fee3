// Package deletion guards the statements with which walferry removes outbox rows.
// None may take other outbox rows with it, because those may be unsent.
//
// cascade.go finds in the catalog the foreign keys that would do so.
// The catalog does not tell what a trigger or a rule does, so effect.go measures that.
//
// Its traps:
//   - A poller's transaction is one message. So the check is SQL, and fails the transaction itself.
//   - A transaction's counters in pg_stat include earlier transactions of its session. So only a difference counts.
//   - A deferred trigger would run at COMMIT, after the check.
package deletion

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
)

// Guard protects the outbox tables of a Postgres database:
// those that the configuration names, and those in the list of readers.
type Guard struct {
	// configured has each as schema.table, or as a pattern.
	configured []string
}

// NewGuard returns the Guard for an entry of the configuration.
func NewGuard(settings database.Settings) Guard {
	var g Guard
	for _, db := range append(settings.Neighbours(), settings.Database) {
		for _, t := range slices.Concat(db.Outbox, db.Patterns) {
			if _, isMatch := settings.Matches[t.Table]; !isMatch {
				g.configured = append(g.configured, t.Table)
			}
		}
	}
	return g
}

// configuredSQL returns an SQL expression that passes the configured tables to isOutboxSQL.
func (g Guard) configuredSQL() string {
	names := make([]string, len(g.configured))
	for i, name := range g.configured {
		names[i] = pg.QuoteLiteral(name)
	}
	return "set_config('walferry.outboxes', array[" + strings.Join(names, ", ") + "]::text[]::text, true)"
}

// addListedSQL is an SQL expression that adds the tables of other deployments. It requires readers.ReadableSQL.
const addListedSQL = `set_config('walferry.outboxes', (current_setting('walferry.outboxes')::text[] || ` + readers.TablesSQL + `)::text, true)`

// isOutboxSQL returns the condition that a relation is an outbox table, or a partition of one.
// For LIKE, it escapes each character of a pattern but the star.
func isOutboxSQL(relation string) string {
	return `exists (select from pg_class named join pg_namespace s on s.oid = named.relnamespace, concat(nspname, '.', named.relname) as full_name
		where named.oid = any(array(select ` + relation + ` union select relid::oid from pg_partition_ancestors(` + relation + `)))
			and (full_name in (select unnest(current_setting('walferry.outboxes')::text[]))
				or full_name like any(array(select replace(regexp_replace(pattern, '[^*]', $$\\\&$$, 'g'), '*', '%')
					from unnest(current_setting('walferry.outboxes')::text[]) as pattern where strpos(pattern, '*') > 0))))`
}

// queryRow sends statements as one message, which may pass a pooler, and returns the row of the last.
// Postgres overestimates queries of the catalog, and would compile them.
func queryRow(ctx context.Context, conn *pgx.Conn, sql string) ([][]byte, error) {
	results, err := conn.PgConn().Exec(ctx, searchpath.Fixed+"set local jit = off;"+sql).ReadAll()
	if err != nil {
		return nil, err
	}
	return results[len(results)-1].Rows[0], nil
}

func isTrue(value []byte) bool { return string(value) == "t" }
