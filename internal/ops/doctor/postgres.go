package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/finding"
	"github.com/walferry/walferry/replication"
)

// postgres checks one database.
type postgres struct {
	Options
	report
	wiring   database.DB
	broker   finding.Broker
	store    finding.Store
	readable bool // there is a store, and it can be read

	conn        *pgx.Conn
	cfg         *pgx.ConnConfig
	server      replication.Server
	settings    settings
	publication *replication.Publication // nil if the publication does not exist
	timelines   replication.Timelines    // the timeline history; nil if no replication connection could be opened
	grant       []string                 // SQL that lets walferry's role read the outbox tables
}

// settings holds the Postgres settings that the checks need, for the server and for walferry's role.
type settings struct {
	role                 string
	connections          int // the role's CONNECTION LIMIT; -1 means unlimited
	freeSlots, freeSends int // the numbers of unused replication slots and walsenders
	slots, sends         int // max_replication_slots and max_wal_senders
	synchronous          string
	standbys             string // application names of the connected physical standbys, formatted for synchronous_standby_names
	maxWAL               int64  // max_wal_size in bytes
	encoding             string
}

const (
	reload          = "SELECT pg_reload_conf();"
	postgresTimeout = 30 * time.Second // how long all checks of one database together may take
)

func (p *postgres) run(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, postgresTimeout)
	defer cancel()
	var err error
	if p.cfg, err = p.wiring.ConnConfig(); err == nil {
		p.conn, err = p.wiring.ConnectSQL(ctx)
	}
	if err != nil {
		p.fail("connection", "walferry cannot read events without a connection", err, "start the server, or correct the address in dsn")
		if line := missingHBA(err, p.cfg); line != "" {
			p.recure("add a line to pg_hba.conf, above those that reject: "+line, reload)
		}
		return
	}
	defer func() { _ = p.conn.Close(context.WithoutCancel(ctx)) }() // the connection was only used for reading
	if p.wiring.Database.Polls() {
		p.checkPolling(ctx)
		return
	}
	server, problems, err := replication.InspectServer(ctx, p.conn)
	if err == nil && !errors.Is(errors.Join(problems...), replication.ErrInRecovery) { // the remaining checks cannot run on a standby
		err = p.readSettings(ctx)
	}
	if err != nil {
		p.fail("server", "the settings cannot be checked", err)
		return
	}
	p.server = server
	for _, problem := range problems {
		p.fail("server", "Postgres cannot send events from here", problem, "let dsn name the primary")
	}
	if len(problems) > 0 && p.settings.role == "" {
		return
	}
	p.checkServer(len(problems) == 0)
	for _, check := range []func(context.Context) error{
		p.checkReplication, p.checkStandbys, p.checkPublication, p.checkTables, p.checkRows, p.checkPayloads,
		p.checkStore, p.checkSources, p.checkSlot, p.checkRetention, p.checkTransactions, p.checkSlotAge, p.checkFailover, p.checkCatchUp,
	} {
		if err := check(ctx); err != nil {
			p.fail("catalog", "not everything could be checked", err)
		}
	}
}

// rejected finds the client's address in "no pg_hba.conf entry for host …", in any language.
var rejected = regexp.MustCompile(`"([0-9a-fA-F.:]+)"`)

// missingHBA returns the pg_hba.conf line that would allow the rejected connection. If err has another cause, it returns "".
func missingHBA(err error, cfg *pgx.ConnConfig) string {
	refused, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || refused.Code != "28000" || refused.Routine != "ClientAuthentication" {
		return ""
	}
	host := rejected.FindStringSubmatch(refused.Message)
	if host == nil {
		return ""
	}
	length := 32
	if strings.Contains(host[1], ":") {
		length = 128
	}
	return fmt.Sprintf("host %q %q %s/%d scram-sha-256", cfg.Database, cfg.User, host[1], length)
}

func (p *postgres) readSettings(ctx context.Context) error {
	s := &p.settings
	err := p.conn.QueryRow(ctx, `select current_user::text, (select rolconnlimit from pg_catalog.pg_roles where rolname = current_user),
		current_setting('max_replication_slots')::int, current_setting('max_replication_slots')::int - (select count(*) from pg_catalog.pg_replication_slots),
		current_setting('max_wal_senders')::int, current_setting('max_wal_senders')::int - (select count(*) from pg_catalog.pg_stat_replication),
		current_setting('synchronous_standby_names'), (select coalesce(string_agg(distinct quote_ident(application_name), ', '), '')
			from pg_catalog.pg_stat_replication r left join pg_catalog.pg_replication_slots on active_pid = r.pid
			where coalesce(slot_type, 'physical') = 'physical'),
		pg_size_bytes(current_setting('max_wal_size')), current_setting('server_encoding')`).
		Scan(&s.role, &s.connections, &s.slots, &s.freeSlots, &s.sends, &s.freeSends, &s.synchronous, &s.standbys, &s.maxWAL, &s.encoding)
	if err != nil {
		return fmt.Errorf("read the server's settings: %w", err)
	}
	return nil
}

// checkServer checks the Postgres version, the encoding and the role's connection limit. good is true if no server problem was found earlier.
func (p *postgres) checkServer(good bool) {
	s := &p.settings
	version := fmt.Sprintf("Postgres %d.%d", p.server.Version/10000, p.server.Version%10000)
	switch {
	case p.server.SkipsAddedTables():
		p.add(Note, "version", version, "it has a bug: rows of a table that is added to the publication may be left out. After you add one, run `walferry reconcile`",
			"install the latest minor version of Postgres "+fmt.Sprint(p.server.Version/10000))
	case good && p.server.Version >= 190000:
		p.ok("server", "%s, wal_level allows logical decoding, role %s", version, s.role)
	case good:
		p.ok("server", "%s, wal_level is logical, role %s", version, s.role)
	}
	if err := p.server.CheckLocalOnly(); err != nil && p.wiring.Database.SkipReplicated {
		p.fail("skip_replicated", "walferry does not start", err)
	}
	if s.encoding != "UTF8" && s.encoding != "SQL_ASCII" {
		p.add(Note, "encoding", "the database is in "+s.encoding,
			"if an event has a character without a form in UTF-8, walferry stops before its transaction")
	}
	// Each walferry instance opens two connections per database, and commands such as `walferry status` need more.
	if need := 4 * len(p.Config.Databases); s.connections >= 0 && s.connections < need {
		p.add(Warning, "connection limit", fmt.Sprintf("role %s may have %d connections", s.role, s.connections),
			"a second instance and commands such as `walferry status` may get no connection", fmt.Sprintf("ALTER ROLE %s CONNECTION LIMIT -1;", replication.QuoteIdentifier(s.role)))
	}
}

// checkReplication counts free slots and walsenders, and opens a replication connection.
func (p *postgres) checkReplication(ctx context.Context) (err error) {
	const name = "replication connection"
	slot, err := replication.ReadSlot(ctx, p.conn, p.wiring.Database.Slot)
	if errors.Is(err, replication.ErrNoSlot) && p.settings.freeSlots < 1 {
		p.add(Failure, "free slots", fmt.Sprintf("all %d replication slots are in use", p.settings.slots), "walferry needs one to read events",
			fmt.Sprintf("ALTER SYSTEM SET max_replication_slots = %d; -- then restart Postgres", p.settings.slots+5))
	}
	active := err == nil && slot.Active // if the slot is active, walferry already has a walsender
	if p.settings.freeSends < 1 && !active {
		p.add(Failure, name, fmt.Sprintf("all %d walsenders are in use", p.settings.sends), "walferry needs one to read events",
			fmt.Sprintf("ALTER SYSTEM SET max_wal_senders = %d; -- on standbys first; then restart Postgres", p.settings.sends+5))
		return nil
	}
	if p.settings.freeSends < 1 {
		p.ok(name, "in use")
		return nil
	}
	p.timelines, err = replication.ReadTimelines(ctx, p.cfg, p.server)
	if err == nil {
		p.ok(name, "works, %d of %d walsenders are free", p.settings.freeSends, p.settings.sends)
		if !p.timelines.Known() {
			p.add(Note, "timeline history", fmt.Sprintf("the server does not tell the history of timeline %d", p.server.Timeline),
				"after each failover or restore, walferry stops with a gap until `walferry recover` has run")
		}
		return nil
	}
	p.fail(name, "walferry reads events over a replication connection", err)
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok && refused.Code == "42501" {
		p.recure(replication.GrantSQL(ctx, p.conn, p.settings.role) + ";")
	}
	return nil
}

// checkStandbys checks whether synchronous_standby_names makes commits wait for walferry, and whether synchronized_standby_slots stalls walferry.
func (p *postgres) checkStandbys(ctx context.Context) error {
	names := p.settings.synchronous
	application := cmp.Or(p.cfg.RuntimeParams["application_name"], "walferry/"+p.wiring.Database.Slot)
	const name = "synchronous_standby_names"
	switch {
	case replication.IsStandby(names, application):
		p.add(Warning, name, fmt.Sprintf("is %s, which takes walferry for a standby", names), bridge.SynchronousHarm, "take "+application+" out of "+name)
		if !strings.Contains(names, "*") {
			break
		}
		others := "" // if no standby is connected, suggest an empty list: nothing else would confirm a COMMIT
		if p.settings.standbys != "" {
			others = strings.Replace(names, "*", p.settings.standbys, 1)
		}
		p.recure("ALTER SYSTEM SET "+name+" = "+replication.QuoteLiteral(others)+"; -- or the names of your standbys: 'FIRST 1 (standby1)'", reload)
	case names != "":
		p.add(Note, name, "is "+names, "an event may arrive before its transaction is visible: a consumer that reads the database and finds no row must try again")
	}
	var down, up string
	err := p.conn.QueryRow(ctx, `select coalesce(string_agg(name, ', ') filter (where active is not true), ''), coalesce(string_agg(name, ', ') filter (where active), '')
		from unnest(string_to_array(translate(current_setting('synchronized_standby_slots', true), ' "', ''), ',')) name left join pg_catalog.pg_replication_slots on slot_name = name
		where not exists (select from pg_catalog.pg_replication_slots s where slot_name = $1 and to_jsonb(s)->>'failover' = 'false')`, p.wiring.Database.Slot).Scan(&down, &up)
	if err != nil {
		return fmt.Errorf("read synchronized_standby_slots: %w", err)
	}
	if down != "" {
		p.add(Failure, "synchronized_standby_slots", "no standby uses "+down, "Postgres sends no event until these standbys have its WAL: start them, or take them out of the setting",
			"ALTER SYSTEM SET synchronized_standby_slots = "+replication.QuoteLiteral(up)+";", reload)
	}
	return nil
}

// checkTransactions reports open or prepared Postgres transactions that are older than Options.TransactionAge.
func (p *postgres) checkTransactions(ctx context.Context) error {
	limit := cmp.Or(p.TransactionAge, time.Hour)
	rows, _ := p.conn.Query(ctx, `select pid::text, '', datname::text, extract(epoch from now() - xact_start)::bigint from pg_catalog.pg_stat_activity
		where backend_xid is not null and pid <> pg_backend_pid() and xact_start < now() - $1::bigint * interval '1 microsecond'
		union all select '', gid, database, extract(epoch from now() - prepared)::bigint from pg_catalog.pg_prepared_xacts
		where prepared < now() - $1::bigint * interval '1 microsecond' order by 4 desc`, limit.Microseconds()) // ForEachRow returns the query's error
	var pid, gid, database string
	var seconds int64
	const why = "Postgres keeps all WAL since it began, and `walferry init` waits for its end"
	_, err := pgx.ForEachRow(rows, []any{&pid, &gid, &database, &seconds}, func() error {
		age := time.Duration(seconds) * time.Second
		if gid != "" {
			p.add(Warning, "prepared transaction", fmt.Sprintf("%q in database %s was prepared %s ago", gid, database, age), why,
				"ask its transaction manager for the decision; if that is to commit, type COMMIT PREPARED instead, in database "+database,
				fmt.Sprintf("ROLLBACK PREPARED %s;", replication.QuoteLiteral(gid)))
		} else {
			p.add(Warning, "open transaction", fmt.Sprintf("pid %s in database %s has been in one transaction for %s", pid, database, age), why,
				fmt.Sprintf("SELECT pg_terminate_backend(%s); -- rolls it back", pid))
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("read open transactions: %w", err)
	}
	var hidden int
	err = p.conn.QueryRow(ctx, `select count(*) from pg_catalog.pg_stat_activity where backend_xid is not null and xact_start is null`).Scan(&hidden)
	if err == nil && hidden > 0 {
		p.add(Note, "open transactions", fmt.Sprintf("the age of %d cannot be read", hidden), "old ones keep WAL",
			fmt.Sprintf("GRANT pg_read_all_stats TO %s;", replication.QuoteIdentifier(p.settings.role)))
	}
	return err
}
