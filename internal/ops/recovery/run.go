package recovery

import (
	"context"
	"errors"
	"time"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/replication"
)

// retryDelay is the pause after a failed recovery. Meanwhile another walferry instance may hold the advisory lock and
// recover the slot.
const retryDelay = 5 * time.Second

// RunBridge runs a bridge. If its slot is lost, it recovers the slot and runs the bridge again immediately, because
// Patroni drops slots that nobody reads.
func RunBridge(ctx context.Context, b *bridge.Bridge, o Options) error {
	// refused is an error of a recovery that a retry cannot correct. It is returned only after one more attempt to run
	// the bridge, because another instance may have recovered the slot by then.
	var refused error
	for {
		err := b.Run(ctx)
		if !needsRecovery(err) {
			return err
		}
		if refused != nil {
			return refused
		}
		_, err = Run(ctx, o)
		switch {
		case ctx.Err() != nil:
			return nil // shutting down; walferry recovers the slot the next time it starts
		case err == nil:
			continue
		}
		if e, ok := errors.AsType[*bridge.Error](err); ok && e.Class != bridge.Retry && !o.RetriesAfterMigration(err) {
			refused = err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(retryDelay):
		}
	}
}

// RetriesAfterMigration reports whether a migration has ended an unattended recovery, and then says so.
func (o Options) RetriesAfterMigration(err error) bool {
	cause, ok := errors.AsType[*hint.Error](err)
	byMigration := table.Rewritten(err) || errors.Is(err, table.ErrGaveWay)
	if ok && byMigration {
		o.Say(cause.Reason + ". The recovery starts again")
	}
	return byMigration
}

// needsRecovery reports whether a bridge has ended because its slot cannot send all unpublished events.
func needsRecovery(err error) bool {
	if gap, ok := errors.AsType[*replication.GapError](err); ok && gap.SlotIntact {
		return false
	}
	ended, ok := errors.AsType[*bridge.Error](err)
	return ok && (ended.Class == bridge.Lost || ended.Class == bridge.Gap)
}
