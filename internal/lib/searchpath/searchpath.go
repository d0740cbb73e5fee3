// Package searchpath keeps the application's functions and operators out of walferry's SQL.
//
// Postgres prefers an exact signature, even in a later schema of the search path. So the connections of the package pg
// search only pg_catalog. Two kinds of statements still need the role's path, which then follows pg_catalog:
//
//   - Those that read or write an outbox table. They run the user's conditions and triggers, compare the types of
//     extensions, and print values such as a regclass. Even their planning may expand a function of an index.
//   - DDL, which runs event triggers.
//
// In these, qualify each function whose arguments might not match exactly, and give each operator the exact types:
// tableoid = 5::oid. TestNoMarkerRuns in test/integration/commands/rights finds most mistakes.
package searchpath

import (
	"cmp"
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/pg"
)

// Fixed is a statement that leaves only Postgres' own names until the end of its transaction. It takes no snapshot.
// Each transaction that may pass a pooler begins with it.
const Fixed = "set local search_path = " + pg.FixedPath + ";"

// FixedIfNeeded is Fixed, or "" if the session has that path and no open transaction can have changed it.
func FixedIfNeeded(conn *pgx.Conn) string {
	if isIdle := conn.PgConn().TxStatus() == 'I'; isIdle && pg.HasFixedPath(conn) {
		return ""
	}
	return Fixed
}

// OfRole is like Fixed, but sets the path that conn had at first.
// pg_catalog is searched before it, and the current schema is the role's.
func OfRole(conn *pgx.Conn) string {
	path := "default"
	if known := pg.RolePath(conn); known != nil {
		path = cmp.Or(*known, "''")
	}
	return "set local search_path = " + path + ";"
}

// OfRoleCall is OfRole as an SQL expression, for a pipeline without BEGIN, or to save a statement.
func OfRoleCall(conn *pgx.Conn) string {
	path := "null"
	if known := pg.RolePath(conn); known != nil {
		path = pg.QuoteLiteral(*known)
	}
	return "pg_catalog.set_config('search_path', " + path + ", true)"
}

// Equals returns the operator that compares a column with a literal, between spaces. kind names the output function of
// the column's type, without "out". The type of an extension needs the role's path for its operator. varchar, enums and
// domains have none with their exact signature, so one of the application would be preferred.
func Equals(kind string) string {
	if ComparesInCatalog(kind) {
		return " operator(pg_catalog.=) "
	}
	return " = "
}

// ComparesInCatalog reports whether the result of Equals works without the role's path.
func ComparesInCatalog(kind string) bool {
	return slices.Contains([]string{"text", "varchar", "bpchar", "enum", "int2", "int4", "int8"}, kind)
}

// WithRole returns statements that run sql with the role's path, and then fix the path again.
func WithRole(conn *pgx.Conn, sql string) string { return OfRole(conn) + sql + "\n;" + Fixed }

// Exec runs statements with the role's path.
func Exec(ctx context.Context, conn *pgx.Conn, sql string) error {
	_, err := conn.Exec(ctx, WithRole(conn, sql))
	return err
}

// ForEachRow runs one statement with the role's path, and passes its rows to pgx.ForEachRow.
func ForEachRow(ctx context.Context, conn *pgx.Conn, sql string, args, targets []any, visit func() error) (tag pgconn.CommandTag, err error) {
	var batch pgx.Batch
	batch.Queue(OfRole(conn))
	batch.Queue(sql, args...).Query(func(rows pgx.Rows) (err error) {
		tag, err = pgx.ForEachRow(rows, targets, visit)
		return err
	})
	batch.Queue(Fixed)
	err = conn.SendBatch(ctx, &batch).Close()
	return tag, err
}

// QueryRow runs a query with the role's path when its result is scanned. The query must return at most one row.
func QueryRow(ctx context.Context, conn *pgx.Conn, sql string, args ...any) pgx.Row {
	return scanner(func(targets ...any) error {
		missing := pgx.ErrNoRows
		_, err := ForEachRow(ctx, conn, sql, args, targets, func() error {
			missing = nil
			return nil
		})
		return cmp.Or(err, missing)
	})
}

type scanner func(targets ...any) error

func (s scanner) Scan(targets ...any) error { return s(targets...) }
