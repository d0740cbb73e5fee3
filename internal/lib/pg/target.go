package pg

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/keepalive"
)

// Target is the hosts of a DSN with a login, and the Client that connects to them.
type Target struct {
	*pgx.ConnConfig
	client Client
}

// To returns a Target for a Loop, which shares nothing with others.
func To(cfg *pgx.ConnConfig) Target { return Client{Process: NewProcess()}.To(cfg) }

const clientKey = "walferry/client"

// TargetOf returns the Target for another connection beside conn.
func TargetOf(conn *pgx.Conn) Target {
	if client, ok := conn.PgConn().CustomData()[clientKey].(Client); ok {
		return client.To(conn.Config())
	}
	return To(conn.Config())
}

// With returns the Target of the same Client for another configuration.
func (t Target) With(cfg *pgx.ConnConfig) Target { return t.client.To(cfg) }

// Copy returns a Target whose configuration the caller may change.
func (t Target) Copy() Target { return t.With(t.ConnConfig.Copy()) }

// Only returns t without its other hosts, or t itself if it lacks the host.
func (t Target) Only(host string) Target { return t.With(only(t.ConnConfig, host)) }

// Way says how the session of an SQL connection is set up. Each uses the simple query protocol.
type Way int

const (
	// Session has a fixed search path, and none of the timeouts of the role or the database. It refuses a pooler whose clients
	// share sessions.
	Session Way = iota
	// Pooled may pass a pooler in transaction mode. The caller may change nothing in the session: each transaction begins with
	// LocalSettings. The path is fixed only if Postgres sees the process ID and the TCP port of the connection, because that path
	// would break the queries of a pooler's other clients.
	Pooled
	// PooledAsAdmin is Pooled. With a second connection, it also recognizes a session of its own behind NAT or a Unix socket.
	PooledAsAdmin
)

// WayFor returns the way for a DSN that may or may not pass a pooler.
func WayFor(mayPassPooler, hasAdmin bool) Way {
	switch {
	case !mayPassPooler:
		return Session
	case hasAdmin:
		return PooledAsAdmin
	}
	return Pooled
}

// Connect opens an SQL connection.
func (t Target) Connect(ctx context.Context, way Way) (*pgx.Conn, error) {
	if way == Session {
		return t.connectDirectly(ctx, nil)
	}
	conn, err := t.openPooled(ctx)
	if err != nil {
		return nil, err
	}
	return t.setUp(ctx, conn, func(b backend) bool {
		if b.isDirect() {
			return true
		}
		mayBeBehindNAT := b.hasPID // only the port differs, as with a Unix socket too
		mayOpenSecond := way == PooledAsAdmin
		return mayBeBehindNAT && mayOpenSecond && t.keepApart(ctx, conn)
	})
}

// ConnectToRead opens a Session that prints values exactly as the replication stream does. It also applies the given settings.
func (t Target) ConnectToRead(ctx context.Context, settings map[string]string) (*pgx.Conn, error) {
	return t.connectDirectly(ctx, withTextFormat(settings))
}

// ConnectWalsender opens a replication connection, and returns the ID of the server's process.
// application is used as application_name, unless the DSN sets one.
// If whileBusy is not nil, the connection of a Task or a Command is kept alive: see keepalive.ConfigureWith.
func (t Target) ConnectWalsender(ctx context.Context, application string, whileBusy []byte) (_ *pgconn.PgConn, pid string, _ error) {
	cfg := t.client.Process.ordered(t.ConnConfig)
	if whileBusy != nil && t.client.Use != Loop {
		keepalive.ConfigureWith(&cfg.Config, whileBusy)
	}
	cfg.RuntimeParams["replication"] = "database"
	cfg.RuntimeParams["application_name"] = cmp.Or(cfg.RuntimeParams["application_name"], application)
	conn, err := makingRoom(ctx, t.client, cfg, func() (*pgconn.PgConn, error) { return pgconn.ConnectConfig(ctx, &cfg.Config) })
	if err != nil {
		return nil, "", fmt.Errorf("connect to Postgres for replication: %w", onOneLine(err))
	}
	results, err := Apply(ctx, conn, withTextFormat(nil), PIDSQL)
	if err != nil {
		Close(ctx, conn)
		return nil, "", err
	}
	return conn, string(results[0][0][0]), nil
}

// connectDirectly reads the role's path and fixes that of the session, in the round trip that sends the settings.
func (t Target) connectDirectly(ctx context.Context, settings map[string]string) (*pgx.Conn, error) {
	const readSQL = `/* walferry:role-path */ select pg_catalog.current_setting('search_path')`
	const fixSQL = `/* walferry:fix-path */ select pg_catalog.set_config('search_path', '` + FixedPath + `', false)`
	conn, results, err := t.openSession(ctx, settings, readSQL, fixSQL)
	if err != nil {
		return nil, err
	}
	return t.remember(ctx, conn, string(results[0][0][0]), true)
}

// backend describes the process that has answered a connection.
type backend struct {
	path    string
	hasPID  bool // it has the ID that the connection was told
	hasPort bool // it sees the connection's TCP port
}

func (b backend) isDirect() bool { return b.hasPID && b.hasPort }

func readBackend(ctx context.Context, conn *pgx.Conn) (b backend, err error) {
	var pid, port int
	err = conn.QueryRow(ctx, `/* walferry:path */ select pg_catalog.current_setting('search_path'),
		pg_catalog.pg_backend_pid(), coalesce(pg_catalog.inet_client_port(), -1)`).Scan(&b.path, &pid, &port)
	b.hasPID = pid == int(conn.PgConn().PID())
	b.hasPort = port == LocalPort(conn)
	return b, err
}

// keepApart reports whether conn and a second client each stay with a process of their own. A pooler would give an idle
// session to either of them.
func (t Target) keepApart(ctx context.Context, conn *pgx.Conn) bool {
	second, err := t.openPooled(ctx)
	if err != nil {
		return false
	}
	defer func() { _ = second.Close(ctx) }() // it has only read
	for range 4 {
		for _, client := range []*pgx.Conn{conn, conn, second} {
			if b, err := readBackend(ctx, client); err != nil || !b.hasPID {
				return false
			}
		}
	}
	return second.PgConn().PID() != conn.PgConn().PID()
}

// setUp remembers the role's path, and fixes that of a session which nobody else gets. After an error, conn is closed.
func (t Target) setUp(ctx context.Context, conn *pgx.Conn, isOwn func(backend) bool) (*pgx.Conn, error) {
	b, err := readBackend(ctx, conn)
	isFixed := err == nil && isOwn(b)
	if isFixed {
		_, err = conn.Exec(ctx, "set search_path = "+FixedPath)
	}
	if err != nil {
		_ = conn.Close(ctx) // it has written nothing
		return nil, fmt.Errorf("connect to Postgres: set the search path: %w", err)
	}
	return t.remember(ctx, conn, b.path, isFixed)
}

// remember stores the state of conn, which had a path at first. After an error, conn is closed.
func (t Target) remember(ctx context.Context, conn *pgx.Conn, path string, isFixed bool) (*pgx.Conn, error) {
	rolePath, err := readRolePath(ctx, conn, path)
	if err != nil {
		_ = conn.Close(ctx) // it has written nothing
		return nil, fmt.Errorf("connect to Postgres: read the current schema: %w", err)
	}
	conn.PgConn().CustomData()[pathKey] = pathState{rolePath: &rolePath, isFixed: isFixed}
	conn.PgConn().CustomData()[clientKey] = t.client
	return conn, nil
}
