// Package checks has the checks of `walferry doctor` for a database whose source is a slot.
package checks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/doctorchecks"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/replication"
)

// checker holds what earlier checks have found out.
type checker struct {
	*doctorchecks.Database
	store       finding.Store
	server      replication.Server
	settings    settings
	slots       capacity
	walsenders  capacity
	publication *replication.Publication // nil if the publication does not exist
	timelines   replication.Timelines    // the timeline history; nil if no replication connection could be opened
}

const reload = "SELECT pg_catalog.pg_reload_conf();"

// Diagnose adds the findings about the server, the publication, the slot and its checkpoint to d.
func Diagnose(ctx context.Context, d *doctorchecks.Database) {
	c := &checker{Database: d}
	server, problems, err := replication.InspectServer(ctx, c.Conn)
	if err == nil && !errors.Is(errors.Join(problems...), replication.ErrInRecovery) { // the remaining checks cannot run on a standby
		err = c.readSettings(ctx)
	}
	if err != nil {
		c.Fail("server", "the settings cannot be checked", err)
		return
	}
	c.server = server
	for _, problem := range problems {
		c.Fail("server", "Postgres cannot send events from here", problem, "let dsn name the primary")
	}
	if len(problems) > 0 && c.settings.role == "" {
		return
	}
	c.checkServer(len(problems) == 0)
	c.CheckVersion(server.Version)
	for _, check := range []func(context.Context) error{
		c.checkReplication, c.checkPlugin, c.checkSynchronous, c.checkStandbys, c.checkPublication, c.checkTables, c.checkRows, c.checkPayloads,
		c.checkStore, c.checkSources, c.checkSlot, c.checkRetention, c.checkTransactions, c.checkSlotAge, c.checkFailover, c.checkCatchUp,
	} {
		if err := check(ctx); err != nil {
			c.Fail("catalog", "not everything could be checked", err)
		}
	}
}

// settings holds the Postgres settings that the checks need, for the server and for walferry's role.
type settings struct {
	role        string
	connections int // the role's CONNECTION LIMIT; -1 means unlimited
	synchronous string
	maxWAL      int64 // max_wal_size in bytes
	encoding    string

	// commitsLocally is true if a COMMIT waits for no standby server by default. A setting of walferry's own role does not show that.
	commitsLocally bool
}

func (c *checker) readSettings(ctx context.Context) error {
	s := &c.settings
	err := c.Conn.QueryRow(ctx, `select current_user::text, (select rolconnlimit from pg_catalog.pg_roles where rolname = current_user),
		current_setting('synchronous_standby_names'), pg_size_bytes(current_setting('max_wal_size')), current_setting('server_encoding'),
		(select setting in ('local', 'off') and source in ('configuration file', 'command line', 'global', 'database')
			from pg_catalog.pg_settings where name = 'synchronous_commit')`).
		Scan(&s.role, &s.connections, &s.synchronous, &s.maxWAL, &s.encoding, &s.commitsLocally)
	if err != nil {
		return fmt.Errorf("read the server's settings: %w", err)
	}
	return nil
}

// checkServer checks the Postgres version and the encoding. good is true if no server problem was found earlier.
func (c *checker) checkServer(good bool) {
	s := &c.settings
	version := fmt.Sprintf("Postgres %d.%d", c.server.Version/10000, c.server.Version%10000)
	switch {
	case c.server.SkipsAddedTables():
		c.Add(finding.Note, "version", version,
			"it has a bug: rows of a table that is added to the publication may be left out. After you add one, run `walferry repair`",
			"install the latest minor version of Postgres "+fmt.Sprint(c.server.Version/10000))
	case good && c.server.Version >= 190000:
		c.OK("server", "%s, wal_level allows logical decoding, role %s", version, s.role)
	case good:
		c.OK("server", "%s, wal_level is logical, role %s", version, s.role)
	}
	if err := c.server.CheckLocalOnly(); err != nil && c.DB.Database.SkipReplicated {
		c.Fail("skip_replicated", "walferry does not start", err)
	}
	if s.encoding != "UTF8" && s.encoding != "SQL_ASCII" {
		c.Add(finding.Note, "encoding", "the database is in "+s.encoding,
			"if an event has a character without a form in UTF-8, walferry stops before its transaction")
	}
}

// checkReplication counts free slots and walsenders, and tries a stream.
func (c *checker) checkReplication(ctx context.Context) (err error) {
	const name = "replication connection"
	if err := c.readCapacity(ctx); err != nil {
		return err
	}
	slot, err := replication.ReadSlot(ctx, c.Conn, c.DB.Database.Slot)
	active := err == nil && slot.Active // if the slot is active, walferry already has a walsender
	c.reportCapacity("free slots", c.slots, errors.Is(err, replication.ErrNoSlot))
	c.reportCapacity(name, c.walsenders, !active)
	if c.walsenders.free() < 1 {
		if active {
			c.OK(name, "in use")
		}
		return nil
	}
	c.timelines, err = replication.ProbeStream(ctx, c.Config, c.server)
	if err == nil {
		c.OK(name, "works, %d of %d walsenders are free", c.walsenders.free(), c.walsenders.limit)
		if !c.timelines.Known() {
			c.Add(finding.Note, "timeline history", fmt.Sprintf("the server does not tell the history of timeline %d", c.server.Timeline),
				"after each failover or restore, walferry stops with a gap until `walferry repair` has run")
		}
		return nil
	}
	c.Fail(name, "walferry reads events over a replication connection", err)
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok && refused.Code == pgerrcode.InsufficientPrivilege {
		c.ReplaceCure(replication.GrantSQL(ctx, c.Conn, c.settings.role) + ";")
	}
	return nil
}

// checkStandbys checks whether synchronized_standby_slots stalls walferry.
func (c *checker) checkStandbys(ctx context.Context) error {
	var down, up string
	err := c.Conn.QueryRow(ctx, `select coalesce(string_agg(name, ', ') filter (where active is not true), ''), coalesce(string_agg(name, ', ') filter (where active), '')
		from unnest(string_to_array(translate(current_setting('synchronized_standby_slots', true), ' "', ''), ',')) name left join pg_catalog.pg_replication_slots on slot_name = name
		where not exists (select from pg_catalog.pg_replication_slots s where slot_name = $1 and to_jsonb(s)->>'failover' = 'false')`, c.DB.Database.Slot).Scan(&down, &up)
	if err != nil {
		return fmt.Errorf("read synchronized_standby_slots: %w", err)
	}
	if down != "" {
		c.Add(finding.Failure, "synchronized_standby_slots", "no standby uses "+down,
			"Postgres sends no event until these standbys have its WAL: start them, or take them out of the setting",
			"ALTER SYSTEM SET synchronized_standby_slots = "+pg.QuoteLiteral(up)+";", reload)
	}
	return nil
}

// checkTransactions reports open or prepared Postgres transactions that are older than TransactionAge.
func (c *checker) checkTransactions(ctx context.Context) error {
	limit := cmp.Or(c.TransactionAge, time.Hour)
	rows, _ := c.Conn.Query(ctx, `select pid::text, '', datname::text, extract(epoch from now() - xact_start)::bigint from pg_catalog.pg_stat_activity
		where backend_xid is not null and pid <> pg_backend_pid() and xact_start < now() - $1::bigint * interval '1 microsecond'
		union all select '', gid, database, extract(epoch from now() - prepared)::bigint from pg_catalog.pg_prepared_xacts
		where prepared < now() - $1::bigint * interval '1 microsecond' order by 4 desc`, limit.Microseconds()) // ForEachRow returns the query's error
	var pid, gid, database string
	var seconds int64
	const why = "Postgres keeps all WAL since it began, and `walferry init` waits for its end"
	_, err := pgx.ForEachRow(rows, []any{&pid, &gid, &database, &seconds}, func() error {
		age := time.Duration(seconds) * time.Second
		if gid != "" {
			c.Add(finding.Warning, "prepared transaction", fmt.Sprintf("%q in database %s was prepared %s ago", gid, database, age), why,
				"ask its transaction manager for the decision; if that is to commit, type COMMIT PREPARED instead, in database "+database,
				fmt.Sprintf("ROLLBACK PREPARED %s;", pg.QuoteLiteral(gid)))
		} else {
			c.Add(finding.Warning, "open transaction", fmt.Sprintf("pid %s in database %s has been in one transaction for %s", pid, database, age), why,
				fmt.Sprintf("SELECT pg_catalog.pg_terminate_backend(%s); -- rolls it back", pid))
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("read open transactions: %w", err)
	}
	var hidden int
	err = c.Conn.QueryRow(ctx, `select count(*) from pg_catalog.pg_stat_activity where backend_xid is not null and xact_start is null`).Scan(&hidden)
	if err == nil && hidden > 0 {
		c.Add(finding.Note, "open transactions", fmt.Sprintf("the age of %d cannot be read", hidden), "old ones keep WAL",
			fmt.Sprintf("GRANT pg_read_all_stats TO %s;", pg.QuoteIdentifier(c.settings.role)))
	}
	return err
}
