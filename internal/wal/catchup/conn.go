package catchup

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/replication"
)

const (
	// ownTemp is the temp_file_limit that a reader gives itself if it has none. mostTemp is the most that it uses of a larger one.
	ownTemp   = 512 << 20
	leastTemp = 1 << 20
	mostTemp  = 2 << 30
	// A catch-up leaves so many replication slots and connections free for others.
	spareSlots, spareConnections = 2, 2
	// socketRead is how many bytes one read from the network may take. By itself, pgconn takes 8 KiB.
	socketRead = 128 << 10
	// rangeTime limits how long a reader exists, and with it its result and its snapshot. If this process freezes, Postgres ends the
	// reader after serverPatience.
	rangeTime      = 30 * time.Second
	serverPatience = 40 * time.Second
)

// conn is the connection of a scout or a reader.
type conn struct {
	*pgx.Conn
	pid     uint32 // of its process in Postgres
	role    string
	temp    int64  // bytes of temporary files that a call may use
	slot    string // its copy; "" before there is one
	warning error  // the first that Postgres has sent
}

// connect opens a connection whose calls are bounded, and that Postgres ends if this process does not use it.
func connect(ctx context.Context, config func(context.Context) (pg.Target, error)) (*conn, error) {
	cfg, err := config(ctx)
	if err != nil {
		return nil, err
	}
	c := &conn{}
	cfg.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
		if c.slot != "" && c.warning == nil { // such as that of a skipped publication, which the stream knows how to judge
			c.warning = replication.Redact((*pgconn.PgError)(n))
		}
	}
	cfg.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend {
		return pgproto3.NewFrontend(bufio.NewReaderSize(r, socketRead), w)
	}
	patience := strconv.FormatInt(serverPatience.Milliseconds(), 10)
	connecting, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	c.Conn, err = cfg.ConnectToRead(connecting, map[string]string{"work_mem": "4MB", "tcp_user_timeout": patience, "idle_session_timeout": patience})
	if err != nil {
		return nil, err
	}
	c.pid = c.PgConn().PID() // a proxy makes up its own, so bound asks
	if err := c.bound(ctx); err != nil {
		c.close(ctx)
		return nil, err
	}
	return c, nil
}

// bound makes sure of temp_file_limit, tcp_user_timeout and the rights.
func (c *conn) bound(ctx context.Context) error {
	var version, timeout int64
	var denied string
	err := c.ask(ctx, `/* walferry:bounds */ select pg_backend_pid()::bigint, current_user::text, current_setting('server_version_num')::int,
		current_setting('tcp_user_timeout')::bigint, (select setting::bigint * 1024 from pg_catalog.pg_settings where name = 'temp_file_limit'),
		(select coalesce(string_agg(proname, ', '), '') from pg_catalog.pg_proc where pronamespace = 'pg_catalog'::regnamespace and not has_function_privilege(oid, 'EXECUTE')
			and proname in ('pg_logical_slot_get_binary_changes', 'pg_replication_slot_advance'))`).Scan(&c.pid, &c.role, &version, &timeout, &c.temp, &denied)
	if err != nil {
		return fmt.Errorf("read temp_file_limit: %w", err)
	}
	if timeout == 0 {
		return hint.Errorf("connect over TCP, to a Postgres on Linux", "the connection has no tcp_user_timeout, so Postgres could not end a reader that hangs")
	}
	if denied != "" {
		return hint.Errorf(fmt.Sprintf("GRANT EXECUTE ON FUNCTION %s TO %s;", denied, pg.QuoteIdentifier(c.role)),
			"role %q may not call %s", c.role, denied)
	}
	if c.temp >= 0 && c.temp < leastTemp {
		return hint.Errorf(ownLimitSQL(c.role), "temp_file_limit is less than %s", humanize.IBytes(leastTemp))
	}
	if c.temp >= 0 && c.temp <= mostTemp {
		return nil
	}
	has, wanted := "no temp_file_limit, and may not set one", int64(ownTemp)
	if c.temp >= 0 {
		has, wanted = fmt.Sprintf("a temp_file_limit of %s, and may not lower it to %s", humanize.IBytes(uint64(c.temp)), humanize.IBytes(mostTemp)), mostTemp
	}
	c.temp = wanted
	err = c.call(ctx, callTime, func(ctx context.Context) error {
		_, err := c.Exec(ctx, fmt.Sprintf(`/* walferry:set */ set temp_file_limit = %d`, wanted>>10))
		return err
	})
	if e, _ := errors.AsType[*pgconn.PgError](err); e == nil || e.Code != pgerrcode.InsufficientPrivilege {
		return err
	}
	cure := GrantSQL(c.role)
	if version < 150000 {
		cure = ownLimitSQL(c.role)
	}
	return hint.Errorf(cure, "role %q has %s", c.role, has)
}

// GrantSQL returns the statement that lets a role bound its readers, on Postgres 15 and later.
func GrantSQL(role string) string {
	return fmt.Sprintf("GRANT SET ON PARAMETER temp_file_limit TO %s;", pg.QuoteIdentifier(role))
}

// ownLimitSQL returns the statement that bounds all sessions of a role.
func ownLimitSQL(role string) string {
	return fmt.Sprintf("ALTER ROLE %s SET temp_file_limit = '%dMB';", pg.QuoteIdentifier(role), ownTemp>>20)
}

// close drops the copy, so that its place is free when close returns. If that fails, Postgres drops it as it notices the end.
func (c *conn) close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if c.slot != "" && !c.IsClosed() {
		_, _ = c.Exec(ctx, `/* walferry:drop */ select pg_drop_replication_slot(slot_name) from pg_catalog.pg_replication_slots where slot_name = $1`, c.slot)
	}
	_ = c.Close(ctx) // nothing was written
	select {
	case <-c.PgConn().CleanupDone(): // a call that was interrupted has been canceled
	case <-ctx.Done():
	}
}

// open connects a scout, and checks all that a catch-up needs but slots.
func open(ctx context.Context, config func(context.Context) (pg.Target, error), server *replication.Server) (scout *conn, err error) {
	if !AdvancesSafely(server) {
		return nil, hint.Errorf("install the latest minor version of Postgres "+strconv.Itoa(server.Version/10000),
			"Postgres %d.%d can damage a slot that skips ahead", server.Version/10000, server.Version%10000)
	}
	if scout, err = connect(ctx, config); err != nil {
		return nil, err
	}
	var reached replication.Server
	err = scout.call(ctx, callTime, func(ctx context.Context) (err error) {
		reached, err = replication.ReadServer(ctx, scout.Conn)
		return err
	})
	if err == nil && !reached.Same(server) {
		err = pg.ErrOtherServer
	}
	if err != nil {
		scout.close(ctx)
		return nil, err
	}
	return scout, nil
}

// AdvancesSafely reports whether pg_replication_slot_advance keeps the catalog rows that a slot needs. Before the minor versions of May 2025, VACUUM
// could then remove those of a transaction that was open at the new position, and the slot could not decode it.
func AdvancesSafely(server *replication.Server) bool { return !server.SkipsAddedTables() }

// Check says what a catch-up could use if no other ran. If it cannot run, the error says why, and is a *hint.Error if a person can change that.
func (c Config) Check(ctx context.Context, server *replication.Server) (string, error) {
	scout, err := open(ctx, c.ConnConfig, server)
	if err != nil {
		return "", err
	}
	defer scout.close(ctx)
	if err := scout.checkHooks(ctx); err != nil {
		return "", err
	}
	readers, err := scout.readers(ctx, true)
	if err != nil {
		return "", err
	}
	if err := scout.checkLimit(ctx); err != nil {
		return "", err
	}
	when := "from " + humanize.IBytes(uint64(c.After)) + " of backlog on"
	return fmt.Sprintf("%s: at most %s of temporary files for each of its readers (%d)", when, humanize.IBytes(uint64(scout.temp)), min(readers, c.Readers)), nil
}
