package pg

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/hint"
)

// openPooled opens a connection that may pass a pooler in transaction mode. It changes nothing in a session that others may get.
func (t Target) openPooled(ctx context.Context) (*pgx.Conn, error) {
	cfg := t.forSQL()
	tracked := map[string]string{"client_encoding": "UTF8", "standard_conforming_strings": "on"} // poolers keep these for each client
	maps.Copy(cfg.RuntimeParams, tracked)
	conn, err := t.client.dial(ctx, cfg)
	if err != nil {
		return nil, fmt.Errorf("connect to Postgres: %w", onOneLine(err))
	}
	for name, want := range tracked {
		if got := conn.PgConn().ParameterStatus(name); got != want {
			Close(ctx, conn.PgConn())
			return nil, hint.Errorf(fmt.Sprintf("ALTER ROLE %s SET %s = '%s'", QuoteIdentifier(cfg.User), name, want), "a proxy has dropped the setting %s", name)
		}
	}
	if _, err := conn.Exec(ctx, untimeSQL, conn.PgConn().PID()); err != nil {
		Close(ctx, conn.PgConn())
		return nil, fmt.Errorf("turn the session's timeouts off: %w", err)
	}
	return conn, nil
}

// untimeSQL turns off the timeouts that LocalSettings does not cover, if the session has the process ID $1. A pooler that shares sessions
// makes up the ID that it tells a client.
const untimeSQL = `/* walferry:untime */ select pg_catalog.set_config(name, '0', false)
	from (values ('idle_session_timeout'), ('transaction_timeout')) as timeouts(name)
	where pg_catalog.pg_backend_pid() operator(pg_catalog.=) $1::bigint and pg_catalog.current_setting(name, true) operator(pg_catalog.<>) '0'`

// LocalSettings returns one statement, with its semicolon. Until the end of its transaction, values are printed as in the replication stream, the
// timeouts of the role are off, and the given settings apply. It takes the transaction's snapshot.
func LocalSettings(settings map[string]string) string {
	all := map[string]string{"statement_timeout": "0", "lock_timeout": "0", "idle_in_transaction_session_timeout": "0"}
	maps.Copy(all, withTextFormat(settings))
	var calls []string
	for _, name := range slices.Sorted(maps.Keys(all)) {
		calls = append(calls, fmt.Sprintf("pg_catalog.set_config(%s, %s, true)", Literal(name), Literal(all[name])))
	}
	return "select " + strings.Join(calls, ", ") + ";"
}
