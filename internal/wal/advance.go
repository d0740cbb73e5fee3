package wal

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/wal/catchup"
	"github.com/walferry/walferry/replication"
)

// FreeBefore makes a slot that keeps WAL for replays give up the WAL before an LSN. It may pass that LSN by one record, so never use it for the
// slot of a bridge.
func FreeBefore(ctx context.Context, conn *pgx.Conn, server *replication.Server, slot *replication.Slot, publication string, to event.LSN) error {
	var undecodable error
	if !catchup.AdvancesSafely(server) {
		err := twice(func() error { return discard(ctx, conn, slot, publication, to) })
		e, refused := errors.AsType[*pgconn.PgError](err)
		if !refused || e.Code == pgerrcode.ObjectInUse {
			return err
		}
		// A slot that stayed before this WAL would fill the disk.
		undecodable = fmt.Errorf("slot %q has skipped WAL that Postgres could not decode (SQLSTATE %s), and a replay from its start may fail: "+
			"install the latest minor version of Postgres %d", slot.Name, e.Code, server.Version/10000)
	}
	return cmp.Or(twice(func() error { return slot.Advance(ctx, conn, to) }), undecodable)
}

// freesWAL reports whether Postgres may keep less WAL after the retention slot has advanced to an LSN. An open transaction holds the restart_lsn
// of both slots, and each advance would read all WAL from there again.
func freesWAL(retention, events *replication.Slot, to event.LSN) bool {
	return to > retention.ConfirmedFlush && events.RestartLSN > retention.RestartLSN
}

// mayIdleOut reports whether a slot must be advanced only to keep it from idle_replication_slot_timeout. That is needed only if Postgres
// refuses the peek of readRetention, which reads almost no WAL.
func mayIdleOut(ctx context.Context, conn *pgx.Conn, slot *replication.Slot) bool {
	if slot.IdleLimit == 0 {
		return false
	}
	var idleSeconds float64
	err := conn.QueryRow(ctx, `/* walferry:unused */ select coalesce(extract(epoch from clock_timestamp() - inactive_since), 0)::float8
		from pg_catalog.pg_replication_slots where slot_name = $1`, slot.Name).Scan(&idleSeconds)
	return err != nil || idleSeconds >= slot.IdleLimit.Seconds()/2
}

// twice advances a slot twice to the same LSN. The first call moves restart_lsn only to the first restart point after the former position.
func twice(advance func() error) error {
	if err := advance(); err != nil {
		return err
	}
	return advance()
}

// discardRows limits the result of one call, which Postgres stores in a temporary file. A transaction is never split.
const discardRows = 100_000

// discard advances a slot by decoding its changes.
func discard(ctx context.Context, conn *pgx.Conn, slot *replication.Slot, publication string, to event.LSN) error {
	to = max(to, slot.ConfirmedFlush)
	for rows := discardRows; rows >= discardRows; {
		err := conn.QueryRow(ctx, `/* walferry:discard */ select count(*)
			from pg_catalog.pg_logical_slot_get_binary_changes($1, $2::pg_lsn, $3::int, 'proto_version', '1', 'publication_names', $4)`,
			slot.Name, to.String(), discardRows, pg.QuoteIdentifier(publication)).Scan(&rows)
		if err != nil {
			return fmt.Errorf("advance slot %q to %s: %w", slot.Name, to, err)
		}
	}
	slot.ConfirmedFlush = to
	return nil
}
