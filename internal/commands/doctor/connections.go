package doctor

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/doctorchecks"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/wiring"
)

const connectionLimit = "connection limit"

// client is a DSN of the configuration, with what walferry needs of its server.
type client struct {
	entry       database.DB
	isForState  bool // it is state.dsn
	login       *pgx.ConnConfig
	connections database.Connections
	slots       doctorchecks.Slots
}

// clientsOf returns the DSNs of cfg. It leaves out one that cannot be read, which another check reports.
func clientsOf(entries wiring.Process, cfg *config.Config) (clients []client) {
	for _, entry := range cfg.Databases {
		db := entries.OpenEntry(cfg, entry, zerolog.Nop())
		own, elsewhere := db.Connections()
		if login, err := db.ConnConfig(); err == nil {
			clients = append(clients, client{entry: db, login: login, connections: own, slots: slotsOf(entry)})
		}
		if !db.State.Elsewhere() {
			continue
		}
		if login, err := db.State.ConnConfig(); err == nil {
			clients = append(clients, client{entry: db, isForState: true, login: login, connections: elsewhere})
		}
	}
	return clients
}

func (c client) connect(ctx context.Context) (*pgx.Conn, error) {
	if c.isForState {
		return c.entry.PG.ConnectAs(ctx, c.login)
	}
	return c.entry.PG.Connect(ctx)
}

// databaseOf applies Postgres' default, which is the name of the role.
func databaseOf(login *pgx.ConnConfig) string { return cmp.Or(login.Database, login.User) }

func slotsOf(entry config.Database) (slots doctorchecks.Slots) {
	if entry.Polls() {
		return slots
	}
	slots.Streamed = []string{entry.Slot}
	if name := entry.RetentionSlot(); name != "" {
		slots.Retention = []string{name}
	}
	return slots
}

// demand is the part of a whole configuration that counts against the limits of one login.
type demand struct {
	role, database, server database.Connections
	slots                  doctorchecks.Slots
}

// demandOn adds up the clients that name the server of login.
func demandOn(clients []client, login *pgx.ConnConfig) (d demand) {
	for _, c := range clients {
		if !sameServer(c.login, login) {
			continue
		}
		d.slots.Streamed = append(d.slots.Streamed, c.slots.Streamed...)
		d.slots.Retention = append(d.slots.Retention, c.slots.Retention...)
		d.server = d.server.Plus(c.connections)
		if c.login.User == login.User {
			d.role = d.role.Plus(c.connections)
		}
		if databaseOf(c.login) == databaseOf(login) {
			d.database = d.database.Plus(c.connections)
		}
	}
	return d
}

// limit is one of Postgres' limits on connections.
type limit struct {
	of      string // such as "role walferry"
	allowed int    // negative if there is no limit
	needed  database.Connections
	cure    string
	usual   bool // every server has it, so it is reported only if it is too low
}

// severity grades a limit that is too low. Many databases exceed the server's default only if their tasks run at once, and those try again.
func (l limit) severity() finding.Status {
	if l.usual && l.allowed > l.needed.Rest+l.needed.Standby {
		return finding.Note
	}
	return finding.Warning
}

// limitsSQL selects the limits of the session's role, database and server. The first two do not apply to a superuser.
const limitsSQL = `/* walferry:limits */ select rolname::text, case when rolsuper then -1 else rolconnlimit end,
		datname::text, case when rolsuper then -1 else datconnlimit end, current_setting('max_connections')::int,
		current_setting('superuser_reserved_connections')::int + coalesce(current_setting('reserved_connections', true)::int, 0)
	from pg_catalog.pg_roles, pg_catalog.pg_database where rolname = session_user and datname = current_database()`

func readLimits(ctx context.Context, conn *pgx.Conn, d demand) ([]limit, error) {
	var role, name string
	var ofRole, ofDatabase, ofServer, reserved int
	if err := conn.QueryRow(ctx, limitsSQL).Scan(&role, &ofRole, &name, &ofDatabase, &ofServer, &reserved); err != nil {
		return nil, fmt.Errorf("read the limits on connections: %w", err)
	}
	return []limit{
		{
			of: "role " + role, allowed: ofRole, needed: d.role,
			cure: fmt.Sprintf("ALTER ROLE %s CONNECTION LIMIT %d;", pg.QuoteIdentifier(role), d.role.Limit()),
		},
		{
			of: "database " + name, allowed: ofDatabase, needed: d.database, // other clients keep what they have
			cure: fmt.Sprintf("ALTER DATABASE %s CONNECTION LIMIT %d;", pg.QuoteIdentifier(name), ofDatabase+d.database.Limit()),
		},
		{
			of: "the server", allowed: ofServer - reserved, needed: d.server, usual: true,
			cure: fmt.Sprintf("raise max_connections to %d plus what other clients need, on standbys first; then restart Postgres", reserved+d.server.Limit()),
		},
	}, nil
}
