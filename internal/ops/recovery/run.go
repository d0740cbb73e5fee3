package recovery

import (
	"context"
	"errors"
	"time"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/replication"
)

// retryDelay is the pause after a failed recovery. Meanwhile another walferry instance may hold the advisory lock and recover the slot.
const retryDelay = 5 * time.Second

// RunBridge runs a bridge. If its slot is lost, it recovers the slot and runs the bridge again immediately, because Patroni drops slots
// that nobody reads.
func RunBridge(ctx context.Context, b *bridge.Bridge, o Options) error {
	for refused := error(nil); ; {
		err := b.Run(ctx)
		e, ok := errors.AsType[*bridge.Error](err)
		if !ok || e.Class != bridge.Lost && e.Class != bridge.Gap {
			return err
		}
		if gap, ok := errors.AsType[*replication.GapError](err); ok && gap.SlotIntact {
			return err // the slot can still send all unpublished events, so there is nothing to recover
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
		if e, ok := errors.AsType[*bridge.Error](err); ok && e.Class != bridge.Retry && !table.Rewritten(err) {
			refused = err // returned after one more attempt to run the bridge, unless another instance has recovered the slot by then
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(retryDelay):
		}
	}
}
