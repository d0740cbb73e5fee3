package diagnosis

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/replication"
)

// checkAudit reports the latest audit, which may be nil, the old rows that remain, and what keeps the bridge from
// auditing and pruning. ended is the result of checkEvidence: a repair may be newer than the last attempt to prune.
func (d *Database) checkAudit(ctx context.Context, r *audit.Report, ended map[string]bool) error {
	const name = "audit"
	switch {
	case r == nil:
	case r.Alarming():
		d.Add(finding.Failure, name, strings.Join(r.Details(), "; "), "consumers do not have these events, and `walferry prune` keeps their periods",
			"this says what it will publish, and asks first:", "walferry repair")
	case r.UnknownRows > 0 || r.UncomparedRows > 0 || r.VerifiedRows == 0:
		d.Add(finding.Note, name, r.String(), "")
	default:
		d.OK(name, "%s", r)
	}
	if r != nil && r.ChangedRows > 0 {
		d.Add(finding.Warning, "changed rows", r.Changed[0].Change(), "an update is not an event, so consumers have the former content",
			"if that is intended, as when data is erased, do nothing. Otherwise let the service insert a new row for each event")
	}
	if running := d.Running(); running != nil {
		if running.Pruned.Failed() {
			d.Add(finding.Warning, "keep", running.Pruned.Error, "the outbox grows")
		}
		for _, rows := range running.Pruned.Remaining().Reasons {
			if ended[rows.Reason] {
				d.Add(finding.Note, "keep", plural.Sprintf("%d old {row was|rows were} kept, and the next run deletes {it|them}", rows.Rows), "")
				continue
			}
			d.Add(finding.Warning, "keep", "kept "+rows.String(), "the outbox has rows that are older than keep", rows.Hint)
		}
	}
	found, err := CheckUpkeep(ctx, d.DB, d.Conn)
	d.Take(found)
	return err
}

// maxObstacles is for how many tables CheckUpkeep reports the same kind of problem.
const maxObstacles = 10

// CheckUpkeep reports what the role of conn and the tables lack for the options audit and keep. Resolve the patterns of
// db first.
func CheckUpkeep(ctx context.Context, db database.DB, conn *pgx.Conn) (found finding.List, _ error) {
	for _, t := range database.AuditTables(db.Settings, db.Database.Outbox) {
		if !db.Database.Audit || len(found) == maxObstacles {
			break
		}
		obstacle, err := t.Check(ctx, conn)
		if err != nil {
			return found, err
		}
		if obstacle != nil {
			found.Add(finding.Note, "audit", obstacle.String(), "a row that is never sent may go unnoticed", obstacle.Hint)
		}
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
