package pg

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/keepalive"
)

// openSession opens an SQL connection with a session of its own. The other arguments and the rows are those of Apply.
//
// That takes three round trips after the login. The first changes nothing, and shows that no pooler shares the session.
// The second sends the settings, and the third reads them back.
func (t Target) openSession(ctx context.Context, settings map[string]string, also ...string) (*pgx.Conn, []Rows, error) {
	cfg := t.forSQL()
	conn, err := t.client.dial(ctx, cfg)
	if err != nil {
		return nil, nil, fmt.Errorf("connect to Postgres: %w", onOneLine(err))
	}
	all := map[string]string{}
	maps.Copy(all, settings)
	// pgx's simple protocol requires both.
	all["client_encoding"] = "UTF8"
	all["standard_conforming_strings"] = "on"

	var results []Rows
	err = refusePooler(ctx, conn.PgConn(), &t.client.Process.ordered(cfg).Config)
	if err == nil {
		results, err = Apply(ctx, conn.PgConn(), all, also...)
	}
	if err != nil {
		Close(ctx, conn.PgConn())
		return nil, nil, fmt.Errorf("connect to Postgres: %w", err)
	}
	return conn, results, nil
}

// Close closes a connection, and waits at most a second for the server.
func Close(ctx context.Context, conn *pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_ = conn.Close(ctx) // a close error cannot lose any data
}

// Disconnect closes a connection, also after ctx has ended. Postgres rolls back what is not committed.
func Disconnect(ctx context.Context, conn *pgx.Conn) {
	Close(context.WithoutCancel(ctx), conn.PgConn())
}

// cachedStatements limits the two caches that pgx allocates for each connection. The simple protocol does not use them.
const cachedStatements = 32

// forSQL returns the configuration for an SQL connection.
func (t Target) forSQL() *pgx.ConnConfig {
	cfg := t.ConnConfig.Copy()
	if t.client.Use != Loop {
		keepalive.Configure(&cfg.Config)
	}
	cfg.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol
	cfg.RuntimeParams["application_name"] = cmp.Or(cfg.RuntimeParams["application_name"], "walferry")
	cfg.StatementCacheCapacity = min(cfg.StatementCacheCapacity, cachedStatements)
	cfg.DescriptionCacheCapacity = min(cfg.DescriptionCacheCapacity, cachedStatements)
	staysOpen := cfg.OnPgError
	cfg.OnPgError = func(conn *pgconn.PgConn, err *pgconn.PgError) bool {
		if err.Code == pgerrcode.AdminShutdown {
			conn.CustomData()[terminatedKey] = true
		}
		return staysOpen == nil || staysOpen(conn, err)
	}
	return cfg
}

const terminatedKey = "walferry/terminated"

// WasTerminated reports whether Postgres has ended an SQL connection for a shutdown, or for
// pg_terminate_backend. It does not matter which statement has got that error.
func WasTerminated(conn *pgx.Conn) bool { return conn.PgConn().CustomData()[terminatedKey] != nil }

// onOneLine returns the error of a failed connection in a shorter form.
func onOneLine(err error) error { return &connectError{err} }

// connectError formats pgx's failed connection attempts on one line, latest first. It omits "server refused TLS connection", which is normal with
// sslmode=prefer, unless there is no other error.
type connectError struct{ err error }

func (e *connectError) Error() string {
	lines := strings.Split(e.err.Error(), "\n\t")
	attempts := slices.DeleteFunc(slices.Clone(lines[1:]), func(attempt string) bool { return strings.Contains(attempt, "server refused TLS connection") })
	if len(attempts) == 0 {
		attempts = lines[1:]
	}
	slices.Reverse(attempts)
	return strings.TrimSpace(lines[0] + " " + strings.Join(slices.Compact(attempts), "; ")) // attempts with and without TLS often fail identically
}

func (e *connectError) Unwrap() error { return e.err }
