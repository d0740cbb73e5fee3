package bridge

import (
	"context"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/wiring"
)

// SkipTransaction moves the checkpoint past a transaction that Postgres cannot send from the given position onward. Earlier events are already
// published; the rescue callback publishes as much of the rest as it can. On failure, the only effect is what rescue has published. The slot must not
// be in use.
func SkipTransaction(ctx context.Context, process wiring.Process, s database.Settings, at event.Position, rescue func(context.Context, decode.Transaction) error) error {
	return wiring.SlotRunner(newBridge(process, Options{Settings: s}).out).SkipTransaction(ctx, at, rescue)
}
