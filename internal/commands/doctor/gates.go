package doctor

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/pg"
)

// Several entries are checked at once, but only as many as their servers have room for.
// So no check fails because of another, and running instances keep what they need.
const (
	maxWidth = 8

	// connectionsOfAnEntry is the most that the checks of one entry have at a time, apart from a walsender.
	connectionsOfAnEntry = 4

	// roomTimeout limits the look at a server. If that does not answer, the entries take turns.
	roomTimeout = 3 * time.Second
)

// gate limits how many entries are checked on one server at a time.
type gate struct {
	server  client
	entries []string // those that use the server, for their events or their state
	places  chan struct{}
}

type gates []*gate

// enter waits until each server of an entry has room. All entries pass the gates in one order, so they cannot deadlock.
func (all gates) enter(entry string) (leave func()) {
	own := slices.DeleteFunc(slices.Clone(all), func(g *gate) bool { return !slices.Contains(g.entries, entry) })
	for _, g := range own {
		g.places <- struct{}{}
	}
	return func() {
		for _, g := range own {
			<-g.places
		}
	}
}

func sameServer(a, b *pgx.ConnConfig) bool {
	return strings.EqualFold(a.Host, b.Host) && a.Port == b.Port
}

// room is what a server has free.
type room struct {
	connections, slots, walsenders int

	// roleLimits and databaseLimits have each CONNECTION LIMIT that is set, by name.
	roleLimits, databaseLimits map[string]int
}

// roomSQL needs no right. It counts walsenders as connections, because most roles cannot tell them from other sessions.
const roomSQL = `/* walferry:room */ select current_setting('max_connections')::int
			- current_setting('superuser_reserved_connections')::int - coalesce(current_setting('reserved_connections', true)::int, 0)
			- (select count(*) from pg_catalog.pg_stat_activity where datid is not null and pid <> pg_backend_pid()),
		current_setting('max_replication_slots')::int - (select count(*) from pg_catalog.pg_replication_slots),
		current_setting('max_wal_senders')::int - (select count(*) from pg_catalog.pg_stat_replication),
		(select json_object_agg(rolname, rolconnlimit) from pg_catalog.pg_roles where rolconnlimit >= 0 and not rolsuper),
		(select json_object_agg(datname, datconnlimit) from pg_catalog.pg_database where datconnlimit >= 0)`

func readRoom(ctx context.Context, c client) (r room, _ error) {
	conn, err := c.connect(ctx)
	if err != nil {
		return r, err
	}
	defer pg.Disconnect(ctx, conn)
	err = conn.QueryRow(ctx, roomSQL).Scan(&r.connections, &r.slots, &r.walsenders, &r.roleLimits, &r.databaseLimits)
	return r, err
}

// width returns for how many entries the server of login has room, and at least 1.
func (r room) width(clients []client, login *pgx.ConnConfig) int {
	width := r.connections / 2 / connectionsOfAnEntry // half is left to others
	if len(demandOn(clients, login).slots.Streamed) > 0 {
		width = min(width, r.slots, r.walsenders/2)
	}
	roles := map[string]bool{}
	databases := map[string]bool{}
	for _, c := range clients {
		if !sameServer(c.login, login) {
			continue
		}
		// A limit that only one entry has is not affected by the others.
		if limit, isLimited := r.roleLimits[c.login.User]; isLimited && roles[c.login.User] {
			running := demandOn(clients, c.login).role
			width = min(width, (limit-running.Peak-running.Standby)/connectionsOfAnEntry)
		}
		if _, isLimited := r.databaseLimits[databaseOf(c.login)]; isLimited && databases[databaseOf(c.login)] {
			width = 1 // it is not known what the other clients of that database need
		}
		roles[c.login.User] = true
		databases[databaseOf(c.login)] = true
	}
	return max(width, 1)
}
