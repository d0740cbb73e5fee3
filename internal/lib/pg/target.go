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

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/keepalive"
	"github.com/walferry/walferry/internal/lib/wait"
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

// Reuse is Connect. For a Command, it returns the connection that was released after the same purpose, if that is still idle.
// The caller passes it to Release, or closes it.
func (t Target) Reuse(ctx context.Context, way Way, purpose string) (*pgx.Conn, error) {
	if t.client.Use != Command {
		return t.Connect(ctx, way)
	}
	set := &t.client.Process.idle
	kind := idleKind{owner: t.client.IdleOwner, purpose: purpose, way: way, host: t.Host, port: t.Port, database: t.Database, role: t.User}
	if conn := set.take(kind, nil); conn != nil {
		return conn, nil
	}
	conn, err := t.Connect(ctx, way)
	if err == nil {
		conn.PgConn().CustomData()[originKey] = origin{set, kind}
	}
	return conn, err
}

// Look asks each address of each host on a new connection, which gives way to necessary ones.
func (t Target) Look(ctx context.Context) Answers {
	return slices.Concat(wait.Each(hosts(t.ConnConfig), func(host string) Answers { return t.Only(host).lookAtOne(ctx) })...)
}

// lookAtOne is Look for a DSN with one host.
func (t Target) lookAtOne(ctx context.Context) Answers {
	cfg := t.ConnConfig
	return wait.Each(addresses(ctx, cfg), func(ip string) Answer {
		one := cfg.Copy()
		if ip != "" {
			one.LookupFunc = func(context.Context, string) ([]string, error) { return []string{ip}, nil }
		}
		a := Answer{Host: hosts(cfg)[0]}
		a.Err = t.Optional(ctx, func(using context.Context) error {
			a = t.client.ask(using, one)
			if gaveWay := using.Err() != nil && ctx.Err() == nil; a.Err != nil && gaveWay {
				return errNoRoom
			}
			return a.Err
		})
		a.ip = ip
		return a
	})
}

// Optional calls use, which opens and closes a connection that the process can do without. The context of use
// ends if the hosts of t refuse another connection at a limit. The connections of that context displace no other.
func (t Target) Optional(ctx context.Context, use func(context.Context) error) error {
	r := t.client.Process.roomOf(t.ConnConfig, true)
	ctx, cancel := context.WithCancel(context.WithValue(ctx, optionalKey{}, true))
	defer cancel()
	if !r.enter(ctx, cancel) {
		return errNoRoom
	}
	defer r.leave(ctx)
	return use(ctx)
}
