package deployment

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/internal/source/history"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// emptyPayloads returns the changes of a payload column for which a row that may wait has a value only in the former column. It reads no table
// unless that column has changed, and none that the role may not read. The decoder stops at the rows that it misses.
func emptyPayloads(ctx context.Context, db database.DB, conn *pgx.Conn, values state.Values) (empty []history.PayloadChange, _ error) {
	for _, change := range db.Remember(values).Memory().PayloadChanges() {
		waits, err := waitingSQL(ctx, db, conn, values, change)
		if err != nil {
			return nil, err
		}
		var found bool
		err = searchpath.QueryRow(ctx, conn, fmt.Sprintf("/* walferry:payloads */ select exists (select from %s t where t.%s is null and t.%s is not null and (%s))",
			quoted(change.Table), pg.QuoteIdentifier(change.Column), pg.QuoteIdentifier(change.Was), waits)).Scan(&found)
		if renamedOrForbidden := match.SQLClass(pgerrcode.SyntaxErrorOrAccessRuleViolation); err != nil && !renamedOrForbidden(err) {
			return nil, fmt.Errorf("look for rows of table %s without a value in the new payload column: %w", change.Table, err)
		}
		if found {
			empty = append(empty, change)
		}
	}
	return empty, nil
}

// decodesBacklog reports whether it is certain that the waiting rows come from a slot. After damage, a repair reads them from the table.
func decodesBacklog(ctx context.Context, db database.DB, conn *pgx.Conn) bool {
	if db.Database.Polls() {
		return false
	}
	damage, err := db.Source().Inspect(ctx, conn)
	return damage == nil && err == nil
}

func quoted(name string) string { return pgx.Identifier(strings.SplitN(name, ".", 2)).Sanitize() }

// waitingSQL returns a condition for the rows t that may still be published from the new column.
func waitingSQL(ctx context.Context, db database.DB, conn *pgx.Conn, values state.Values, change history.PayloadChange) (string, error) {
	if db.Database.Polls() {
		return poll.New(db).UnsentSQL(ctx, conn, change.Table)
	}
	c, _ := checkpoint.Parse(values[db.CheckpointKey()]) // the source reports a checkpoint that cannot be read
	if c == nil || c.Snapshot == "" {
		return "false", nil
	}
	oldest, _, _ := table.SnapshotLimits(c.Snapshot)
	// In the WAL, a row that is older than the new column lacks it, and is published from the former one.
	return fmt.Sprintf(`age(t.xmin) between 0 and least(age('%d'::xid8::xid),
		(select age(a.xmin) from pg_catalog.pg_attribute a where attrelid = %s::regclass::oid and attname = %s))`,
		oldest, pg.QuoteLiteral(quoted(change.Table)), pg.QuoteLiteral(change.Column)), nil
}
