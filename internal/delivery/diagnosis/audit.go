package diagnosis

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/replication"
)

// checkAudit reports the latest audit, and what keeps the bridge from auditing and pruning.
func (d *Database) checkAudit(ctx context.Context) error {
	const name = "audit"
	switch r := database.PeekAudit(ctx, d.DB); {
	case r == nil:
	case r.Alarming():
		d.Add(finding.Failure, name, strings.Join(r.Details(), "; "), "consumers do not have these events, and `walferry prune` keeps their periods",
			"this publishes all rows of these periods, and so may repeat events:", "walferry audit --repair")
	case r.UnknownRows > 0 || r.VerifiedRows == 0:
		d.Add(finding.Note, name, r.String(), "")
	default:
		d.OK(name, "%s", r)
	}
	if running := d.Running(); running != nil && running.Pruned.Failed() {
		d.Add(finding.Warning, "keep", running.Pruned.Error, "the outbox grows")
	}
	found, err := CheckUpkeep(ctx, d.DB, d.Conn)
	d.Take(found)
	return err
}

// maxObstacles is for how many tables CheckUpkeep reports the same kind of problem.
const maxObstacles = 10

// CheckUpkeep reports what the role of conn and the tables lack for the options audit and keep. Resolve the patterns of db first.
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
	var (
		t           replication.Table
		role, owner string
		partitioned bool
	)
	rows, _ := conn.Query(ctx, undeletableSQL, names, maxObstacles) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&t.Schema, &t.Name, &partitioned, &role, &owner}, func() error {
		cure := []string{fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s; GRANT SELECT, DELETE ON %s TO %[2]s;", replication.QuoteIdentifier(t.Schema), role, t)}
		if partitioned {
			cure = []string{"only the owner, " + owner + ", may drop partitions: make " + role + " a member of that role, or run `walferry prune --admin-dsn` instead"}
		}
		found.Add(finding.Warning, "keep", fmt.Sprintf("role %s may not prune table %s", role, t), "the table grows", cure...)
		return nil
	})
	return found, err
}

const undeletableSQL = `/* walferry:keep */ select nspname::text, relname::text, relkind = 'p', quote_ident(current_user), relowner::regrole::text
	from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace
	where nspname || '.' || relname = any($1::text[]) and not (has_schema_privilege(s.oid, 'USAGE') and has_table_privilege(c.oid, 'SELECT')
		and has_table_privilege(c.oid, 'DELETE') and (relkind <> 'p' or pg_has_role(relowner, 'USAGE'))) order by 1, 2 limit $2`
