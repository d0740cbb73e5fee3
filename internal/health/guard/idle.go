package guard

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/replication"
)

// Postgres 18 invalidates a slot that nobody has used for idle_replication_slot_timeout. A bridge has no session during a pause or a halt, and
// after an error. So its Watcher uses the slots, by a peek that ends after one record of WAL. A peek confirms nothing.

// keepAliveSQL peeks into a slot that has been idle for a quarter of the timeout. That holds the slot for a moment, so it is not done more often.
const keepAliveSQL = `/* walferry:alive */ select count(*) from pg_catalog.pg_replication_slots s,
	lateral pg_catalog.pg_logical_slot_peek_binary_changes(s.slot_name, s.restart_lsn, 1, 'proto_version', '1', 'publication_names', $2)
	where slot_name = $1 and database = current_database() and plugin = 'pgoutput' and not active and invalidation_reason is null
		and inactive_since < clock_timestamp() - current_setting('idle_replication_slot_timeout')::interval / 4`

// keepAlive keeps the slots from idling out. It returns nil unless Postgres refuses that for the slot of the events, which nobody reads.
func (w *Watcher) keepAlive(ctx context.Context, s *Sample) *Expiry {
	slot := &s.Slot
	due := w.refused || time.Since(w.keptAlive) >= slot.IdleLimit/8
	if slot.IdleLimit == 0 || s.invalidated() || !due {
		return nil
	}
	w.keptAlive = time.Now()
	w.refused = false
	if w.target.Retention != "" {
		_ = w.peek(ctx, w.target.Retention) // the next session reports it if that slot is lost
	}
	if slot.Active {
		return nil
	}
	e, ok := errors.AsType[*pgconn.PgError](w.peek(ctx, w.target.Slot))
	if !ok || e.Code == pgerrcode.ObjectInUse {
		return nil
	}
	w.refused = true
	return &Expiry{When: w.deadline(ctx, slot), Refusal: e.Message}
}

func (w *Watcher) peek(ctx context.Context, slot string) error {
	err := w.query(ctx, func(ctx context.Context) error {
		_, err := w.conn.Exec(ctx, keepAliveSQL, slot, pg.QuoteIdentifier(w.target.Publication))
		return err
	})
	if err != nil {
		w.journal.log.Debug().Err(err).Str("idle_slot", slot).Msg("the slot could not be kept in use")
	}
	return err
}

// deadline says when the slot's idle timeout ends.
func (w *Watcher) deadline(ctx context.Context, slot *replication.Slot) string {
	var since time.Time
	err := w.query(ctx, func(ctx context.Context) error {
		return w.conn.QueryRow(ctx, `/* walferry:idle */ select inactive_since from pg_catalog.pg_replication_slots where slot_name = $1`, slot.Name).Scan(&since)
	})
	if err != nil {
		return slot.IdleLimit.String() + " after its last use"
	}
	return "after " + since.Add(slot.IdleLimit).UTC().Format(time.RFC3339)
}
