package prune

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/doctorchecks"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/replication"
)

// explain adds to an error of Postgres what the user can do about it. It returns nil if the table is skipped.
func (t *pruner) explain(ctx context.Context, err error) error {
	if err == nil || t.skipped(ctx) {
		return nil
	}
	refused, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return err
	}
	next := "correct that, and run `walferry prune` again"
	switch code := refused.Code; {
	case match.NameMissingInFunction(err):
		next = hint.SetSearchPath
	case code == pgerrcode.InsufficientPrivilege && strings.Contains(refused.Message, "plpgsql"):
		next = "GRANT USAGE ON LANGUAGE plpgsql to the role that prunes"
	case code == pgerrcode.InsufficientPrivilege:
		next = t.missingRight(ctx)
	case code == pgerrcode.UndefinedColumn, code == pgerrcode.UndefinedFunction:
		next = "outbox.time_column must name a column of type timestamptz, timestamp or date"
	case code == pgerrcode.ForeignKeyViolation:
		next = "a foreign key refers to an old row: remove that key. " +
			"Unless its table is an outbox, you can instead delete the referring rows, or give the key ON DELETE CASCADE"
	case code == pgerrcode.LockNotAvailable:
		next = "another transaction has held a lock for 10 s: run `walferry prune` again later"
		if t.background {
			next = "walferry has given way to another transaction, and tries again later"
		}
	}
	where := t.name
	if len(t.failedPartitions) > 0 {
		where += ", " + namePartitions(t.failedPartitions)
	}
	return hint.Errorf(next, "prune table %s: %v", where, replication.Redact(refused))
}

// missingRight says how the role gets access to all rows. Postgres has one code for a missing privilege and for
// row-level security.
func (t *pruner) missingRight(ctx context.Context) string {
	if advice := t.missingOwnership(ctx); advice != "" {
		return advice
	}
	var role, hidden string
	var forced bool
	err := t.conn.QueryRow(ctx, `/* walferry:hidden */ select current_user::text as role_name,
			c.oid::regclass::text as hidden, relforcerowsecurity as forced
		from pg_catalog.pg_class c
		where (c.oid = $1::regclass or c.oid in (select relid from pg_partition_tree($1::regclass))) and row_security_active(c.oid)
		order by relforcerowsecurity desc limit 1`, t.name).Scan(&role, &hidden, &forced)
	bypass := "ALTER ROLE " + pg.QuoteIdentifier(role) + " BYPASSRLS"
	switch {
	case err != nil && t.background:
		return t.grants(ctx) + " to walferry's role, or let `walferry init --admin-dsn ADMIN_DSN` do that"
	case err != nil:
		return "pass the table's owner with --admin-dsn. If it has no partitions, it is enough to " + t.grants(ctx) + " to walferry's role"
	case forced:
		return "row-level security applies even to the owner of " + hidden + ": " + bypass + ", or ALTER TABLE " + hidden + " NO FORCE ROW LEVEL SECURITY and prune as its owner"
	}
	return "row-level security would hide rows of " + hidden + ": " + bypass + ", or pass the table's owner with --admin-dsn"
}

// grants names the privileges for deleting rows. It leaves out USAGE on the schema if the role is known to have it.
func (t *pruner) grants(ctx context.Context) string {
	onTable := "GRANT SELECT, DELETE ON " + t.name
	schema, _, _ := strings.Cut(t.outbox.Table, ".")
	var hasUsage bool
	err := t.conn.QueryRow(ctx, `/* walferry:usage */ select has_schema_privilege($1::text, 'USAGE')`, schema).Scan(&hasUsage)
	if err == nil && hasUsage {
		return onTable
	}
	return "GRANT USAGE ON SCHEMA " + pg.QuoteIdentifier(schema) + " and " + onTable
}

// missingOwnership returns the statements that let the option keep drop partitions, or "" if the role owns them all.
// Only a command has --admin-dsn.
func (t *pruner) missingOwnership(ctx context.Context) string {
	if !t.background {
		return ""
	}
	statements, err := doctorchecks.OwnershipSQL(ctx, t.conn, t.name)
	if err != nil || statements == "" {
		return ""
	}
	return "walferry's role must own a partitioned table, and each partition: " + statements
}
