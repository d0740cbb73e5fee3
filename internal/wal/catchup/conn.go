package catchup

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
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

const (
	// callTime limits a connection attempt, and a call that reads no WAL. The client keeps the time: a process that hangs obeys no statement_timeout.
	callTime = 10 * time.Second
	// slowestSkip is how many bytes of WAL a healthy server skips in a second, at least.
	slowestSkip = 32 << 20
)

// errLate is in the error of a call that has missed its deadline.
var errLate = errors.New("a process of the catch-up has not answered")

// timeToRead returns the limit for a call that reads the WAL between two LSNs.
func timeToRead(from, to event.LSN) time.Duration {
	return callTime + time.Duration(max(0, distance(from, to))/slowestSkip)*time.Second
}

// late returns the error of a call that has taken longer than limit.
func (c *conn) late(limit time.Duration) error {
	return &hint.Error{
		Err: errLate, Reason: fmt.Sprintf("a process of the catch-up, pid %d, has not answered within %s", c.pid, limit),
		Hint: fmt.Sprintf("if it still exists, its copy of the slot keeps WAL: `SELECT pg_catalog.pg_terminate_backend(%d)`; "+
			"if it is stopped, also `kill -CONT %[1]d` on the host of Postgres", c.pid),
	}
}

// call runs do with a deadline. A connection that misses it is closed.
func (c *conn) call(ctx context.Context, limit time.Duration, do func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, c.late(limit))
	defer cancel()
	err := do(ctx)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// ask is QueryRow within callTime.
func (c *conn) ask(ctx context.Context, sql string, args ...any) pgx.Row {
	return scanner(func(into ...any) error {
		return c.call(ctx, callTime, func(ctx context.Context) error { return c.QueryRow(ctx, sql, args...).Scan(into...) })
	})
}

type scanner func(into ...any) error

func (s scanner) Scan(into ...any) error { return s(into...) }

// place is where a slot stands.
type place struct{ restart, confirmed event.LSN }

// tail returns how many bytes of WAL a call reads again before it finds anything new.
func (p place) tail() int64 { return distance(p.restart, p.confirmed) }

func distance(from, to event.LSN) int64 { return int64(to) - int64(from) }

// copy makes the connection's temporary copy of a slot.
func (c *conn) copy(ctx context.Context, slot string) error {
	err := c.ask(ctx, `/* walferry:fork */ select (pg_copy_logical_replication_slot($1, 'walferry_catch_up_' || pg_backend_pid(), true)).slot_name::text
		where (select count(*) from pg_catalog.pg_replication_slots) + $2 < current_setting('max_replication_slots')::int`, slot, spareSlots).Scan(&c.slot)
	if errors.Is(err, pgx.ErrNoRows) {
		return fmt.Errorf("only %d replication slots or fewer are free, which are left to others", spareSlots)
	}
	if err != nil {
		return fmt.Errorf("copy a slot: %w", err)
	}
	return nil
}

// look returns where the copy stands, and how many bytes it has spilled to disk.
func (c *conn) look(ctx context.Context) (at place, spilled int64, err error) {
	err = c.ask(ctx, `/* walferry:place */ select restart_lsn, confirmed_flush_lsn, coalesce(spill_bytes, 0)
		from pg_catalog.pg_replication_slots left join pg_catalog.pg_stat_replication_slots using (slot_name) where slot_name = $1`, c.slot).
		Scan(&at.restart, &at.confirmed, &spilled)
	if err != nil {
		err = fmt.Errorf("read the place of a copy of the slot: %w", err)
	}
	return at, spilled, err
}

// pinned reports whether a transaction is open that began in the first eighth of those that the copy has before it. Skipping would show
// too that restart_lsn cannot follow, but only after a pass over the WAL.
func (c *conn) pinned(ctx context.Context) (pinned bool, err error) {
	err = c.ask(ctx, `/* walferry:pinned */ select 8::bigint * age(pg_snapshot_xmin(pg_current_snapshot())::xid) > 7::bigint * age(catalog_xmin)
		from pg_catalog.pg_replication_slots where slot_name = $1`, c.slot).Scan(&pinned)
	if err != nil {
		err = fmt.Errorf("look for an old transaction: %w", err)
	}
	return pinned, err
}

// skip moves the copy, which stands at from, to an LSN, and its restart_lsn as close to that as possible.
func (c *conn) skip(ctx context.Context, from place, to event.LSN) (at place, err error) {
	slot := replication.Slot{Name: c.slot, ConfirmedFlush: from.confirmed}
	for range 2 {
		err = c.call(ctx, timeToRead(from.restart, to), func(ctx context.Context) error { return slot.Advance(ctx, c.Conn, to) })
		if err == nil {
			at, _, err = c.look(ctx)
		}
		if err != nil || at.restart == from.restart { // without a first restart point, there is no later one
			break
		}
	}
	return at, err
}

// horizon returns the end of the WAL that the walsender of a slot would send now. guarded is true if it has to wait for standbys.
func (c *conn) horizon(ctx context.Context, slot string) (end event.LSN, guarded bool, err error) {
	err = c.ask(ctx, `/* walferry:horizon */ select least(pg_current_wal_flush_lsn(), min(coalesce(standby.restart_lsn, '0/0'))), count(*) > 0
		from unnest(regexp_split_to_array(current_setting('synchronized_standby_slots', true), '[\s",]+')) name
		left join pg_catalog.pg_replication_slots standby on slot_name = lower(name) and slot_type = 'physical' and wal_status <> 'lost'
			and to_jsonb(standby)->>'invalidation_reason' is null
		where name <> '' and not exists (select from pg_catalog.pg_replication_slots s where slot_name = $1 and to_jsonb(s)->>'failover' = 'false')`,
		slot).Scan(&end, &guarded)
	if err != nil {
		err = fmt.Errorf("read the end of WAL: %w", err)
	}
	return end, guarded, err
}

// freeTimeout limits FreeWAL. What it has freed by then stays free.
const freeTimeout = 10 * time.Second

// checkHooks fails if an extension may hold back the walsender until standbys have its WAL. Readers would pass that, and a promotion could
// then take away transactions that are published.
//
// pg_failover_slots has a setting for it. Any other library may do the same, unless it is known not to. That matters only if there are standbys.
func (c *conn) checkHooks(ctx context.Context) error {
	var setting, libraries string
	var standbys, visible bool
	err := c.ask(ctx, `/* walferry:hooks */ select
		case when current_setting('pg_failover_slots.standby_slots_min_confirmed', true) = '0' then ''
			else coalesce(current_setting('pg_failover_slots.standby_slot_names', true), '') end,
		current_setting('synchronous_standby_names') <> '' or exists (select from pg_catalog.pg_replication_slots where slot_type = 'physical')
			or exists (select from pg_catalog.pg_stat_replication join pg_catalog.pg_stat_activity using (pid) where datid is null),
		count(*) = 3, coalesce(string_agg(setting, ','), '') from pg_catalog.pg_settings
		where name in ('shared_preload_libraries', 'session_preload_libraries', 'local_preload_libraries')`).Scan(&setting, &standbys, &visible, &libraries)
	switch unknown := unknownLibraries(libraries); {
	case err != nil:
		return fmt.Errorf("look for extensions that hold back the walsender: %w", err)
	case strings.TrimSpace(setting) != "":
		return hint.Errorf("on Postgres 17 and later, use synchronized_standby_slots instead",
			"pg_failover_slots.standby_slot_names makes only the walsender wait for standbys")
	case !standbys:
		return nil
	case !visible:
		return hint.Errorf(fmt.Sprintf("GRANT pg_read_all_settings TO %s;", pg.QuoteIdentifier(c.role)),
			"the server has standbys, and role %q may not see whether a preloaded library makes the walsender wait for them", c.role)
	case len(unknown) > 0:
		return hint.Errorf("remove the library if it is not needed, or else set `catch_up: off`",
			"the server preloads %s, which may make the walsender wait for its standbys", strings.Join(unknown, ", "))
	}
	return nil
}

// unknownLibraries returns the libraries of a setting's list that may replace PqCommMethods, through which a walsender sends.
func unknownLibraries(list string) (unknown []string) {
	known := []string{
		"auth_delay", "auto_explain", "basebackup_to_shell", "basic_archive", "passwordcheck", "pg_overexplain", "pg_prewarm", "pg_stat_statements",
		"pgoutput", "plperl", "plpgsql", "plpython3", "pltcl", "sepgsql", "test_decoding", // up to here, they come with Postgres
		"pg_cron", "pgaudit",
		"pg_failover_slots", // it waits only with its setting
	}
	for item := range strings.SplitSeq(list, ",") {
		item = strings.Trim(item, " \t\r\n\"")
		if item == "" {
			continue
		}
		if name := strings.TrimSuffix(path.Base(item), ".so"); !slices.Contains(known, name) {
			unknown = append(unknown, name)
		}
	}
	return unknown
}

// scouts is how many slots and connections a leg has beside those of its readers.
const scouts = 1

// ErrConnections is in the error of a catch-up that finds too few connections free.
var ErrConnections = errors.New("too few connections are free")

// readers returns how many readers the free slots and connections allow. It fails if that is none. With alone, those of catch-ups count as free.
func (c *conn) readers(ctx context.Context, alone bool) (int, error) {
	bySlots, err := c.freeSlots(ctx, alone)
	if err != nil {
		return 0, err
	}
	byConnections, err := c.freeConnections(ctx, alone)
	return min(bySlots, byConnections), err
}

func (c *conn) freeSlots(ctx context.Context, alone bool) (readers int, err error) {
	var all, used int
	err = c.ask(ctx, `/* walferry:room */ select current_setting('max_replication_slots')::int, count(*) from pg_catalog.pg_replication_slots
		where not ($1 and starts_with(slot_name::text, 'walferry_catch_up_'))`, alone).Scan(&all, &used)
	if err != nil {
		return 0, fmt.Errorf("count the free slots: %w", err)
	}
	readers = all - used - spareSlots - scouts
	if readers < 1 {
		return 0, hint.Errorf(fmt.Sprintf("ALTER SYSTEM SET max_replication_slots = %d; -- on standbys first; then restart Postgres", all+5),
			"%d of %d replication slots are free, and catching up needs %d, of which it leaves %d to others", all-used, all, 1+scouts+spareSlots, spareSlots)
	}
	return readers, nil
}

// freeConnections judges by the limit that is closest: that of the server, the role or the database. It counts walsenders for all three,
// although max_connections does not, because most roles cannot tell them from other sessions.
func (c *conn) freeConnections(ctx context.Context, alone bool) (readers int, err error) {
	var whose string
	var all, used int
	err = c.ask(ctx, `/* walferry:connections */ with other as (
			select datid, usesysid from pg_catalog.pg_stat_activity where datid is not null and usesysid is not null and pid <> pg_backend_pid()
			and not ($1 and exists (select from pg_catalog.pg_replication_slots where active_pid = pid and starts_with(slot_name::text, 'walferry_catch_up_'))))
		select whose, most, used from pg_catalog.pg_roles r, pg_catalog.pg_database d, lateral (values
			('server', current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
				- coalesce(current_setting('reserved_connections', true)::int, 0), (select count(*) from other)),
			('role', rolconnlimit, (select count(*) from other where usesysid = r.oid)),
			('database', datconnlimit, (select count(*) from other where datid = d.oid))) limits(whose, most, used)
		where rolname = session_user and datname = current_database() and (whose = 'server' or most >= 0 and not rolsuper)
		order by most - used limit 1`, alone).Scan(&whose, &all, &used)
	if err != nil {
		return 0, fmt.Errorf("count the free connections: %w", err)
	}
	readers = all - used - spareConnections - scouts
	if readers >= 1 {
		return readers, nil
	}
	cure := "raise max_connections, on standbys first; then restart Postgres"
	switch whose {
	case "role":
		cure = fmt.Sprintf("ALTER ROLE %s CONNECTION LIMIT %d;", pg.QuoteIdentifier(c.role), all+5)
	case "database":
		cure = "raise the CONNECTION LIMIT of the database"
	}
	return 0, &hint.Error{Err: ErrConnections, Hint: cure, Reason: fmt.Sprintf(
		"fewer than %d of the %s's %d connections are free, and catching up leaves %d to others", 1+scouts+spareConnections, whose, all, spareConnections)}
}

// changes decodes the copy up to an LSN. options are the names and values for pgoutput.
func (c *conn) changes(ctx context.Context, to event.LSN, options [][2]string) *pgconn.ResultReader {
	// pgoutput prints a regclass by the search path. So an argument restores the role's path, after the statement has been parsed.
	sql := `/* walferry:changes */ select data from pg_logical_slot_get_binary_changes(
		case when ` + searchpath.OfRoleCall(c.Conn) + ` is not null then $1::name end, $2::pg_lsn, null`
	args := [][]byte{[]byte(c.slot), []byte(to.String())}
	for _, option := range options {
		args = append(args, []byte(option[0]), []byte(option[1]))
		sql += fmt.Sprintf(", $%d::text, $%d::text", len(args)-1, len(args))
	}
	return c.PgConn().ExecParams(ctx, sql+")", args, nil, nil, []int16{pgproto3.BinaryFormat})
}

// checkLimit fails with errLimit if slots have a limit. A leg frees no WAL, so a burst of writes could invalidate a slot that the stream would
// have saved. No margin is safe, because nothing bounds a burst.
func (c *conn) checkLimit(ctx context.Context) error {
	var limited bool
	if err := c.ask(ctx, `/* walferry:limit */ select current_setting('max_slot_wal_keep_size') <> '-1'`).Scan(&limited); err != nil {
		return fmt.Errorf("read max_slot_wal_keep_size: %w", err)
	}
	if limited {
		return errLimit
	}
	return nil
}
