package searchpath

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/pghosts"
	"github.com/walferry/walferry/internal/lib/pgsession"
	"github.com/walferry/walferry/internal/lib/reuse"
	"github.com/walferry/walferry/replication"
)

// ConnectSQL is replication.ConnectSQL with a fixed path.
func ConnectSQL(ctx context.Context, cfg *pgx.ConnConfig) (*pgx.Conn, error) {
	return connectDirectly(ctx, cfg, nil)
}

// ConnectToRead is replication.ConnectToRead with a fixed path.
func ConnectToRead(ctx context.Context, cfg *pgx.ConnConfig, settings map[string]string) (*pgx.Conn, error) {
	return connectDirectly(ctx, cfg, pgsession.WithTextFormat(settings))
}

// connectDirectly reads the role's path and fixes that of the session, in the round trip that sends the settings.
func connectDirectly(ctx context.Context, cfg *pgx.ConnConfig, settings map[string]string) (*pgx.Conn, error) {
	const readSQL = `/* walferry:role-path */ select pg_catalog.current_setting('search_path')`
	const fixSQL = `/* walferry:fix-path */ select pg_catalog.set_config('search_path', '` + fixedPath + `', false)`
	conn, results, err := pgsession.Connect(ctx, cfg, settings, readSQL, fixSQL)
	if err != nil {
		return nil, err
	}
	return remember(ctx, conn, string(results[0][0][0]), true)
}

// ConnectPooled is replication.ConnectPooled. It fixes the path of the session only if Postgres sees the process ID and
// the TCP port of the connection, because that path would break the queries of a pooler's other clients.
func ConnectPooled(ctx context.Context, cfg *pgx.ConnConfig) (*pgx.Conn, error) {
	conn, err := replication.ConnectPooled(ctx, cfg)
	if err != nil {
		return nil, err
	}
	return setUp(ctx, conn, backend.isDirect)
}

// ConnectAdmin is ConnectPooled for an administrator. With a second connection, it also recognizes a session of its own
// behind NAT or a Unix socket.
func ConnectAdmin(ctx context.Context, cfg *pgx.ConnConfig) (*pgx.Conn, error) {
	conn, err := replication.ConnectPooled(ctx, cfg)
	if err != nil {
		return nil, err
	}
	return setUp(ctx, conn, func(b backend) bool { return b.isDirect() || b.hasPID && keepApart(ctx, conn, cfg) })
}

// Way is one of the functions above that open an SQL connection.
type Way string

const (
	direct        Way = "direct"
	pooled        Way = "pooled"
	pooledAsAdmin Way = "pooled, as an administrator"
)

// WayFor returns the way for a DSN that may or may not pass a pooler.
func WayFor(mayPassPooler, hasAdmin bool) Way {
	switch {
	case !mayPassPooler:
		return direct
	case hasAdmin:
		return pooledAsAdmin
	}
	return pooled
}

// Connect opens a connection in this way, or reuses one that a command has opened for the same purpose.
func (w Way) Connect(ctx context.Context, cfg *pgx.ConnConfig, purpose string) (*pgx.Conn, error) {
	return reuse.Connect(ctx, reuse.KindOf(purpose+", "+string(w), cfg), func() (*pgx.Conn, error) {
		switch w {
		case direct:
			return ConnectSQL(ctx, cfg)
		case pooledAsAdmin:
			return ConnectAdmin(ctx, cfg)
		default:
			return ConnectPooled(ctx, cfg)
		}
	})
}

// IsFixed reports whether the whole session of conn has a fixed path, and not only its transactions.
func IsFixed(conn *pgx.Conn) bool { return stateOf(conn).isFixed }

// state is kept in the custom data of a connection, under dataKey.
type state struct {
	rolePath *string // see formatPath; nil unless this package has connected
	isFixed  bool
}

const dataKey = "walferry/searchpath"

func stateOf(conn *pgx.Conn) state {
	s, _ := conn.PgConn().CustomData()[dataKey].(state)
	return s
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
	b.hasPort = port == pghosts.LocalPort(conn)
	return b, err
}

// keepApart reports whether conn and a second client each stay with a process of their own. A pooler would give an idle
// session to either of them.
func keepApart(ctx context.Context, conn *pgx.Conn, cfg *pgx.ConnConfig) bool {
	second, err := replication.ConnectPooled(ctx, cfg)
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
func setUp(ctx context.Context, conn *pgx.Conn, isOwn func(backend) bool) (*pgx.Conn, error) {
	b, err := readBackend(ctx, conn)
	isFixed := err == nil && isOwn(b)
	if isFixed {
		_, err = conn.Exec(ctx, "set search_path = "+fixedPath)
	}
	if err != nil {
		_ = conn.Close(ctx) // it has written nothing
		return nil, fmt.Errorf("connect to Postgres: set the search path: %w", err)
	}
	return remember(ctx, conn, b.path, isFixed)
}

// remember stores the state of conn, which had a path at first. After an error, conn is closed.
func remember(ctx context.Context, conn *pgx.Conn, path string, isFixed bool) (*pgx.Conn, error) {
	rolePath, err := readRolePath(ctx, conn, path)
	if err != nil {
		_ = conn.Close(ctx) // it has written nothing
		return nil, fmt.Errorf("connect to Postgres: read the current schema: %w", err)
	}
	conn.PgConn().CustomData()[dataKey] = state{rolePath: &rolePath, isFixed: isFixed}
	return conn, nil
}

// readRolePath returns the path of the application's code. That searches
// pg_catalog first, and has the same current schema as the given one.
func readRolePath(ctx context.Context, conn *pgx.Conn, path string) (string, error) {
	names := parsePath(path)
	catalogAt := slices.Index(names, catalog)
	catalogIsCurrent := catalogAt == 0
	if catalogAt > 0 { // the earlier schemas may not exist
		ask := "select pg_catalog.set_config('search_path', " + pgsession.Literal(path) + ", true); select pg_catalog.current_schema()"
		results, err := conn.PgConn().Exec(ctx, "/* walferry:schema */ "+ask).ReadAll()
		if err != nil {
			return "", err
		}
		catalogIsCurrent = string(results[1].Rows[0][0]) == catalog
	}
	return formatPath(names, catalogIsCurrent), nil
}
