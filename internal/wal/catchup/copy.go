package catchup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/replication"
)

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

// FreeWAL moves the restart_lsn of a slot that nobody reads after its confirmed_flush_lsn. That is ten times as fast as the next walsender,
// which does the same if FreeWAL fails. ended is the pid of a walsender that is about to leave the slot, or "".
//
// confirmable, if not 0, is confirmed first. Unlike a status update, that releases no COMMIT.
func (c Config) FreeWAL(ctx context.Context, conn *pgx.Conn, name, ended string, confirmable event.LSN) {
	slot, err := replication.ReadSlot(ctx, conn, name)
	for began := time.Now(); err == nil && slot.Active && slot.ActivePID == ended && time.Since(began) < time.Second; {
		<-time.After(5 * time.Millisecond)
		slot, err = replication.ReadSlot(ctx, conn, name)
	}
	if err != nil || slot.Active {
		return
	}
	to := max(slot.ConfirmedFlush, confirmable)
	if distance(slot.RestartLSN, to) < c.leastRange()/4 {
		return
	}
	server, err := replication.ReadServer(ctx, conn)
	if err != nil || !AdvancesSafely(&server) || slot.Check(server.Database) != nil {
		return
	}
	_, err = conn.Exec(ctx, fmt.Sprintf(`/* walferry:free */ set local statement_timeout = %d; select pg_replication_slot_advance($1, $2::pg_lsn)`,
		freeTimeout.Milliseconds()), name, to.String())
	if err != nil {
		c.Log.Debug().Err(err).Msg("the walsender will free the confirmed WAL")
	}
}
