package checkpoint

import (
	"context"

	"github.com/walferry/walferry/event"
)

// LSN is a position in the WAL.
//
// Deprecated: Use [event.LSN].
type LSN = event.LSN

// Found is the state of the server at the start of a session.
//
// Deprecated: Use [ServerState].
type Found = ServerState

// Shared returns the LSN up to which the server has the history of c.
//
// Deprecated: Use [Checkpoint.CommonHistory].
func (c *Checkpoint) Shared(s ServerState) (event.LSN, error) { return c.CommonHistory(s) }

// Write writes a checkpoint if there is progress.
//
// Deprecated: Use [Keeper.Last].
func (k *Keeper) Write(ctx context.Context) error { return k.Last(ctx) }
