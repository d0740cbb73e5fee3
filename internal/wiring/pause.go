package wiring

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
)

// ReadPause returns the pause of the database, or nil.
func ReadPause(ctx context.Context, o Options) (*state.Pause, error) {
	return state.ReadPause(ctx, State(o), o.CheckpointKey())
}

// AwaitBridge is source.Source.Await for a command. If the bridge is paused before, or by the time that fails, the error says so.
func AwaitBridge(ctx context.Context, o Options, conn *pgx.Conn, m source.Moment, w source.Wait) error {
	paused := func() error {
		p, _ := ReadPause(ctx, o) // the caller reports a store that it needs and cannot read
		return p.Err()
	}
	if err := paused(); err != nil {
		return err
	}
	if err := Source(o).Await(ctx, conn, m, w); err != nil {
		return cmp.Or(paused(), err)
	}
	return nil
}
