package doctorchecks

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// This file has the checks for the options audit and keep.

// maxObstacles is for how many tables CheckUpkeep reports the same kind of problem.
const maxObstacles = 10

// CheckUpkeep reports what the role of conn and the tables lack for the options audit and keep. Resolve the patterns of
// db first.
func CheckUpkeep(ctx context.Context, db database.DB, conn *pgx.Conn) (found finding.List, _ error) {
	for i, t := range database.AuditTables(db.Settings, db.Database.Outbox) {
		hasUpkeep := db.Database.Audit || db.Database.Keep > 0
		if !hasUpkeep || len(found) == maxObstacles {
			break
		}
		more, err := checkTable(ctx, db, conn, db.Database.Outbox[i], t)
		if err != nil {
			return found, err
		}
		found.Take(more)
	}
	if db.Database.Keep == 0 {
		return found, nil
	}
	var names []string
	for _, t := range db.Database.Outbox {
		names = append(names, t.Table)
	}
	type undeletable struct {
		Schema, Name string
		Partitioned  bool
		Role         string // quoted
	}
	rows, _ := conn.Query(ctx, undeletableSQL, names, maxObstacles) // CollectRows returns the error
	tables, err := pgx.CollectRows(rows, pgx.RowToStructByName[undeletable])
	for _, u := range tables {
		t := replication.Table{Schema: u.Schema, Name: u.Name}
		cure := []string{fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s; GRANT SELECT, DELETE ON %s TO %[2]s;", pg.QuoteIdentifier(t.Schema), u.Role, t)}
		if u.Partitioned {
			owning, err := OwnershipSQL(ctx, conn, t.String())
			if err == nil && owning != "" {
				cure = []string{"only the owner may drop partitions. Run `walferry prune --admin-dsn ADMIN_DSN` instead of keep, or:", owning}
			}
		}
		found.Add(finding.Warning, "keep", fmt.Sprintf("role %s may not prune table %s", u.Role, t), "the table grows", cure...)
	}
	return found, err
}

const undeletableSQL = `/* walferry:keep */ select nspname::text as schema, relname::text as name,
		relkind = 'p' as partitioned, quote_ident(current_user) as role
	from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace
	where nspname || '.' || relname = any($1::text[]) and not (has_schema_privilege(s.oid, 'USAGE') and has_table_privilege(c.oid, 'SELECT')
		and has_table_privilege(c.oid, 'DELETE') and (relkind <> 'p' or pg_has_role(relowner, 'USAGE'))) order by 1, 2 limit $2`

// OwnershipSQL returns the statements that make the role of conn the owner of a partitioned table, whose name is
// quoted, and of its partitions. It returns "" if the table is not partitioned, or if the role owns them all.
func OwnershipSQL(ctx context.Context, conn *pgx.Conn, name string) (statements string, err error) {
	err = conn.QueryRow(ctx, `/* walferry:owning */ select coalesce(string_agg(format('ALTER TABLE %I.%I OWNER TO %I;', nspname, relname, current_user), ' '
			order by level, relname), '')
		from pg_partition_tree($1::regclass) join pg_catalog.pg_class c on c.oid = relid join pg_catalog.pg_namespace s on s.oid = relnamespace
		where not pg_has_role(relowner, 'USAGE')`, name).Scan(&statements)
	return statements, err
}

// checkTable reports what keeps the audit, or keep, from telling the age of the rows of a table.
func checkTable(ctx context.Context, db database.DB, conn *pgx.Conn, outbox config.Outbox, t *audit.Table) (found finding.List, _ error) {
	const unnoticed = "a row that is never sent may go unnoticed"
	name := replication.Table{Schema: t.Schema, Name: t.Name}
	needs, err := t.Needs(ctx, conn)

	switch {
	case err != nil:
	case needs.Ages != "":
		cure := []string{"let your services leave that column to its default, or write the time of the insert"}
		if outbox.TimeColumn == "" {
			cure, err = useOwnOrder(ctx, conn, name)
		}
		found.Add(finding.Warning, "time_column", "the rows of "+t.String()+" have no age: "+needs.Ages, "they are neither audited nor pruned", cure...)
	case !db.Database.Audit, needs.Obstacle == nil:
	case needs.Index:
		var cure []string
		cure, err = indexSQL(ctx, conn, name, database.AgeOf(outbox, time.Time{}).Column)
		found.Add(finding.Warning, "audit", needs.Obstacle.String(), unnoticed, cure...)
	default:
		found.Add(finding.Note, "audit", needs.Obstacle.String(), unnoticed, needs.Obstacle.Hint)
	}
	return found, err
}

// useOwnOrder returns the steps that make config.OwnOrder the time column of a table. None of them rewrites the table.
func useOwnOrder(ctx context.Context, conn *pgx.Conn, t replication.Table) (cure []string, _ error) {
	var hasColumn bool
	err := conn.QueryRow(ctx, `/* walferry:ownorder */ select exists (select from pg_catalog.pg_class c join pg_catalog.pg_attribute on attrelid = c.oid
		where `+table.Named("$1", "$2")+` and attname = $3)`, t.Schema, t.Name, config.OwnOrder).Scan(&hasColumn)
	if err != nil {
		return nil, fmt.Errorf("look up the columns of table %s: %w", t, err)
	}
	if !hasColumn {
		cure = append(cure, briefly(database.AddOrderSQL(t)))
	}

	index, err := indexSQL(ctx, conn, t, config.OwnOrder)
	const configure = "set outbox.time_column: " + config.OwnOrder + ", and reload. With keep, the old rows that were delivered are then deleted"
	return slices.Concat(cure, index, []string{configure}), err
}

// indexSQL returns the statements that index a column while writers continue. Postgres cannot do that for a partitioned
// table at once. But its index adopts those that the partitions have, and then has nothing to build.
func indexSQL(ctx context.Context, conn *pgx.Conn, t replication.Table, column string) (statements []string, _ error) {
	var (
		name        string
		partitioned bool
	)
	on := func() string { return "ON " + name + " (" + pg.QuoteIdentifier(column) + ");" }

	rows, _ := conn.Query(ctx, `/* walferry:unindexed */ select format('%I.%I', nspname, p.relname), p.relkind = 'p'
		from pg_catalog.pg_class c, pg_catalog.pg_class p join pg_catalog.pg_namespace s on s.oid = p.relnamespace
		where `+table.Named("$1", "$2")+` and p.oid = any(`+table.Tree("c.oid")+`) and (p.relkind = 'r' or p.oid = c.oid)
			and not exists (select from pg_catalog.pg_index join pg_catalog.pg_attribute on attrelid = indrelid and attnum = indkey[0]
				where indrelid = p.oid and attname = $3 and indisvalid and indpred is null and indnatts = 1)
		order by 2, 1`, t.Schema, t.Name, column) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&name, &partitioned}, func() error {
		if partitioned {
			statements = append(statements, briefly("CREATE INDEX "+on()))
		} else {
			statements = append(statements, "CREATE INDEX CONCURRENTLY "+on())
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("look up the indexes of table %s: %w", t, err)
	}
	return statements, nil
}

// briefly lets a statement fail instead of waiting long for its lock, because writers would wait behind it.
func briefly(statement string) string {
	return "BEGIN; SET LOCAL lock_timeout = '200ms'; " + statement + " COMMIT;"
}

// growingSQL returns the sizes of the tables in $1 that have had rows, but no deletion. It reads no row.
var growingSQL = `/* walferry:growing */ select nspname || '.' || c.relname as name, sum(pg_total_relation_size(part))::bigint as bytes
	from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = c.relnamespace, unnest(` + table.Tree("c.oid") + `) as part
	where nspname || '.' || c.relname = any($1::text[])
	group by 1 having sum(pg_relation_size(part)) > 0 and sum(pg_stat_get_tuples_deleted(part)) = 0 order by 2 desc, 1`

// checkGrowth gives the size of the tables that nothing prunes.
func (d *Database) checkGrowth(ctx context.Context) error {
	if d.DB.Database.Keep > 0 || d.DB.Store == nil {
		return nil
	}
	var configured []string
	for _, t := range d.DB.Database.Outbox {
		if t.Progress.By != config.ByDelete {
			configured = append(configured, t.Table)
		}
	}

	var (
		names       []string
		name        string
		size, total int64
	)
	rows, _ := d.Conn.Query(ctx, growingSQL, configured) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&name, &size}, func() error {
		names = append(names, name)
		total += size
		return nil
	})
	if isLocked := match.SQLState(pgerrcode.LockNotAvailable)(err); isLocked {
		return nil
	}

	if len(names) > 0 {
		d.Add(finding.Note, "keep", "is not set, and no row is deleted from "+finding.Some(names)+": "+humanize.IBytes(uint64(total))+" so far",
			"the outbox keeps growing, unless a job drops its partitions", "set keep: 7d, run `walferry init`, and reload (docs/guides/verify.md)")
	}
	return err
}
