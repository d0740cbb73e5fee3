// Package poll finds events by querying the outbox tables. It needs no logical replication, and works through a pooler in transaction mode.
//
// Its traps:
//   - `id > last` loses a row that commits late. So either the row holds its progress, or progress is a snapshot: a window has the rows that a new
//     snapshot sees and the last one did not. Waiting for xmin instead would stall behind any long transaction.
//   - Transaction IDs are not in the order of a key's events. So a window is sorted by the order column.
//   - A cursor over pending rows would pass a late row, and then send a later one of its key. So each query starts at the first pending row, and
//     leaves out those in flight.
//   - A snapshot from before a rewrite finds the table empty, which would end a window. So each read first locks the table and checks its files.
//   - An idle poller asks only whether there is a row, without checking its lease. So that answer must advance nothing: see question.go.
//   - An attached partition has rows with old transaction IDs: see Parts.
//   - With synchronous_commit = off, a crash may take back a row that was read. So a row is published only when its WAL is flushed.
//   - A pooler gives each transaction another session. So nothing depends on session state, and there is a lease instead of a lock.
//   - A pooler hides a crash of Postgres, which may then use transaction IDs again. So each transaction looks for its lease in an unlogged
//     table, which a crash empties. The next session starts from stored progress, whose commit is later than all IDs that it covers.
//   - A frozen process must hold no lock. So each transaction is one message, which Postgres commits without waiting for the client.
//   - A service may change a row between the read and the mark. So a mark names one version of a row, and never waits for a row's lock.
//   - Progress is restored with the rows. So the store keeps a progress copy, and a snapshot counts only for the cluster and table that it was taken for.
//   - A row looks delivered once its dead letter is stored, and what it looks like depends on the configuration. So the Record says where the letters
//     are and how progress was kept, and Check compares. Progress follows a table by its OID.
//
// After this file, read runner.go and poller.go.
package poll

import (
	"context"
	"strings"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/replication"
)

// The beginnings of transactions. Statistics do not know which rows are new or pending, so the plans are not left to them.
var (
	readSettings = map[string]string{
		"row_security": "off", "jit": "off", "enable_seqscan": "off", "max_parallel_workers_per_gather": "0", "lock_timeout": "1s", "work_mem": "16MB",
	}
	reading = "set transaction isolation level repeatable read, read only;" + pg.LocalSettings(readSettings)
	// Providers turn default_transaction_read_only on when the disk is nearly full. Pending rows are still delivered then.
	writing = "set transaction isolation level read committed, read write;" + also(
		pg.LocalSettings(map[string]string{"row_security": "off", "jit": "off"}),
		"set_config('synchronous_commit', coalesce(nullif(current_setting('synchronous_commit'), 'off'), 'on'), true)")
)

// also adds expressions to the SELECT that ends sql, which has no FROM. That costs Postgres less than another statement.
func also(sql string, expressions ...string) string {
	return strings.TrimSuffix(sql, ";") + ", " + strings.Join(expressions, ", ") + ";"
}

// setLocal returns an SQL expression that sets a parameter until the end of the transaction. DO blocks get their values that way:
// pg_stat_statements would keep an entry for each text of a block.
func setLocal(name, value string) string {
	return "set_config('" + name + "', " + literal(value) + ", true)"
}

// run sends statements as one message, which makes them one transaction, and returns the rows of the last.
func run(ctx context.Context, conn *pgx.Conn, sql string) ([][][]byte, error) {
	return lastRows(runAll(ctx, conn, searchpath.FixedIfNeeded(conn), sql))
}

// runWithRolePath is run with the role's search path, for the rows of an outbox table, and for DDL.
func runWithRolePath(ctx context.Context, conn *pgx.Conn, sql string) ([][][]byte, error) {
	return lastRows(runAll(ctx, conn, searchpath.OfRole(conn), sql))
}

func lastRows(results []*pgconn.Result, err error) ([][][]byte, error) {
	if err != nil {
		return nil, err
	}
	return results[len(results)-1].Rows, nil
}

// runAll runs statements in one message, and returns the result of each. path is a statement that sets the search path first, or "".
func runAll(ctx context.Context, conn *pgx.Conn, path, sql string) ([]*pgconn.Result, error) {
	results, err := conn.PgConn().Exec(ctx, path+sql).ReadAll()
	switch {
	case match.ReadWriteRefused(err):
		return nil, replication.ErrInRecovery
	case err != nil:
		return nil, err
	case path == "":
		return results, nil
	}
	return results[1:], nil
}

var literal = pg.QuoteLiteral

func isTrue(value []byte) bool { return string(value) == "t" }

var isLocked = match.SQLState(pgerrcode.LockNotAvailable)
