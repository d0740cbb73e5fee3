package replication

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/pg"
)

// Failover says how a slot takes part in Postgres' own copying of slots to standbys. Before Postgres 17, only Temporary can be set.
type Failover struct {
	On        bool // standbys with sync_replication_slots copy the slot
	Synced    bool // the slot is such a copy
	Temporary bool // a promotion drops the slot
}

// ReadFailover reads the Failover of a slot. It fails with ErrNoSlot when there is none.
func ReadFailover(ctx context.Context, conn *pgx.Conn, slot string) (f Failover, err error) {
	err = conn.QueryRow(ctx, `/* walferry:failover */ select coalesce((to_jsonb(s)->>'failover')::bool, false), coalesce((to_jsonb(s)->>'synced')::bool, false),
		temporary from pg_catalog.pg_replication_slots s where slot_name = $1`, slot).Scan(&f.On, &f.Synced, &f.Temporary)
	if errors.Is(err, pgx.ErrNoRows) {
		err = ErrNoSlot
	}
	if err != nil {
		return f, fmt.Errorf("read slot %q: %w", slot, err)
	}
	return f, nil
}

// SetFailover turns failover of a slot on, or off if s.WithoutFailover is set. It waits until nobody reads the slot. Before Postgres 17 it
// does nothing.
func (s *SlotCreator) SetFailover(ctx context.Context, slot string) error {
	if s.Server.Version < 170000 {
		return nil
	}
	if _, err := s.conn.Exec(ctx, fmt.Sprintf("ALTER_REPLICATION_SLOT %s (FAILOVER %t)", pg.QuoteIdentifier(slot), !s.WithoutFailover)).ReadAll(); err != nil {
		return fmt.Errorf("slot %q is there, but its failover cannot be set to %t: %w", slot, !s.WithoutFailover, err)
	}
	return nil
}
