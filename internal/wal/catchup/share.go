package catchup

import (
	"context"
	"errors"
	"fmt"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
)

// scouts is how many slots and connections a leg has beside those of its readers.
const scouts = 1

// ErrConnections is in the error of a catch-up that finds too few connections free.
var ErrConnections = errors.New("too few connections are free")

// Connections returns how many must be free for all readers to work.
func (c Config) Connections() int { return scouts + c.Readers + spareConnections }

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
