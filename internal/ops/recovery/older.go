package recovery

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/wait"
)

const (
	// olderTimeout limits awaitOlderTransactions. Events wait meanwhile, and without its result only pruning does.
	olderTimeout = 10 * time.Second
	olderEvery   = 50 * time.Millisecond
)

// awaitOlderTransactions returns plan.slotHasTheRest for a snapshot that is taken afterwards. A transaction that seems
// open may have committed before the slot's position, and wait for a synchronous standby. So all open ones must end.
func (r *recovery) awaitOlderTransactions(ctx context.Context, conn *pgx.Conn, p plan) (ended bool, _ error) {
	fromCurrent := !r.backfill && r.From == ""
	slotIsOnlyAhead := fromCurrent && p.keepsSlot() && !p.publicationChanged
	if !slotIsOnlyAhead || r.DryRun {
		return false, nil
	}
	var next string
	if err := conn.QueryRow(ctx, `/* walferry:next */ select pg_current_xact_id()::text`).Scan(&next); err != nil {
		return false, fmt.Errorf("read the next transaction ID: %w", err)
	}
	r.detailf("waits up to %s for the transactions that are open now", olderTimeout)
	for began := time.Now(); time.Since(began) < olderTimeout; wait.For(ctx, olderEvery) {
		err := conn.QueryRow(ctx, `/* walferry:older */ select pg_snapshot_xmin(pg_current_snapshot()) > $1::xid8`, next).Scan(&ended)
		if err != nil {
			return false, fmt.Errorf("look for open transactions: %w", err)
		}
		if ended {
			return true, nil
		}
	}
	r.note("warning: a transaction is still open. Once it has ended, `walferry repair` checks its rows, and lets older rows be pruned")
	return false, nil
}
