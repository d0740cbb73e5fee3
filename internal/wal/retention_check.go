package wal

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/replication"
)

// Postgres invalidates a slot only when it removes the slot's WAL itself. A slot that was copied to a server which never had that WAL
// looks healthy in pg_replication_slots. Only an attempt to decode it tells, and one record is enough.

// peekOldestSQL is a subquery that decodes the record at a slot's restart_lsn.
const peekOldestSQL = `(select count(*) from pg_catalog.pg_logical_slot_peek_binary_changes(slot_name, restart_lsn, 1, 'proto_version', '1', 'publication_names', 'unused'))`

// These queries return no row if the slot cannot be decoded now.
const (
	// peekSlotSQL holds the slot for a moment, and resets its idle time. It may wait for synchronized_standby_slots.
	peekSlotSQL = `select ` + peekOldestSQL + `
		from pg_catalog.pg_replication_slots where slot_name = %s and not active`
	// peekCopySQL does neither, but needs a spare slot for a moment. After an error, Postgres drops the copy itself.
	peekCopySQL = `with copied as materialized (
			select (pg_copy_logical_replication_slot(slot_name, 'walferry_check_' || pg_backend_pid(), true)).slot_name, restart_lsn
			from pg_catalog.pg_replication_slots
			where slot_name = %s and (select count(*) from pg_catalog.pg_replication_slots) < current_setting('max_replication_slots')::int)
		select pg_drop_replication_slot(slot_name) from copied
		where ` + peekOldestSQL + ` >= 0`
)

// CheckWAL returns nil if Postgres can read the oldest WAL of a slot that has passed Slot.Check, and a *replication.SlotLostError if that WAL
// is removed. Any other error leaves the question open. It neither holds nor changes the slot.
func CheckWAL(ctx context.Context, conn *pgx.Conn, slot string) error {
	pg.ForbidReuse(conn)
	const attempts, pause = 5, 100 * time.Millisecond // the checks of other databases may have the spare slots
	for range attempts {
		decoded, err := peek(ctx, conn, peekCopySQL, slot)
		if decoded || (err != nil && !noRoom(err)) {
			return err
		}
		wait.For(ctx, pause)
	}
	return ErrNoSpareSlot
}

func peek(ctx context.Context, conn *pgx.Conn, query, slot string) (decoded bool, _ error) {
	sql := "/* walferry:peek */ set local statement_timeout = '2s'; " + fmt.Sprintf(query, pg.QuoteLiteral(slot))
	results, err := conn.PgConn().Exec(ctx, sql).ReadAll()
	if err != nil {
		return false, LostIfRemoved(slot, err)
	}
	return len(results[len(results)-1].Rows) > 0, nil
}

// IsRemoved reports whether err says that a WAL segment does not exist. Any missing file has the same SQLSTATE, so the server's function decides.
func IsRemoved(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	opensSegment := ok && (e.Routine == "wal_segment_open" || e.Routine == "WalSndSegmentOpen")
	return opensSegment && e.Code == pgerrcode.UndefinedFile
}

// LostIfRemoved returns a *replication.SlotLostError if IsRemoved holds, and otherwise err.
func LostIfRemoved(slot string, err error) error {
	if !IsRemoved(err) {
		return err
	}
	return &replication.SlotLostError{Slot: slot, Reason: "wal_removed"}
}

// IsLost reports whether err says that a slot can never be decoded again.
func IsLost(err error) bool { return match.Of[*replication.SlotLostError](err) }

var noRoom = match.SQLState(pgerrcode.ConfigurationLimitExceeded)

// readRetention reads and checks the retention slot for a caller that may replace it. A slot whose WAL cannot be checked counts as intact.
func readRetention(ctx context.Context, conn *pgx.Conn, name, database string) (*replication.Slot, error) {
	slot, err := replication.ReadSlot(ctx, conn, name)
	if err != nil {
		return nil, err
	}
	if err := slot.Check(database); err != nil {
		return nil, err
	}
	_, err = peek(ctx, conn, peekSlotSQL, name)
	if timedOut := match.SQLState(pgerrcode.QueryCanceled)(err); timedOut { // a copy waits for no standby server
		err = CheckWAL(ctx, conn, name)
	}
	if IsLost(err) {
		return nil, err
	}
	return slot, nil
}
