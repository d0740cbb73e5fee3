package wiring

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/source/catchup"
	"github.com/walferry/walferry/internal/source/wal"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

func (o Options) slot() wal.Slot {
	_, tables := o.Tables()
	db := o.Database
	return wal.Slot{
		Config:     replication.Config{Slot: db.Slot, Publication: db.Publication, Tables: tables, LocalOnly: db.SkipReplicated},
		ConnConfig: o.ConnConfig, Store: State(o), Key: o.CheckpointKey(), Align: o.align,
		Checkpoint: func(ctx context.Context) (*checkpoint.Checkpoint, state.Values, error) {
			c, values, err := o.ReadCheckpoints(ctx)
			if err == nil && c == nil {
				err = o.NoCheckpoint()
			}
			return c, values, err
		},
	}
}

// CatchUp returns how the database catches up, if it does.
func CatchUp(o Options) catchup.Config {
	c := o.Database.CatchUp
	return catchup.Config{ConnConfig: o.ConnConfig, Readers: c.Readers, After: int64(c.After), ReadBuffer: o.Limits().Read, Log: o.Log}
}

// CopySlot makes a temporary copy of one of the database's slots, and returns a reader of it. See wal.Slot.Copy.
func CopySlot(ctx context.Context, o Options, conn *pgx.Conn, slot, name string, cfg decode.Config) (*wal.Copy, error) {
	s := o.slot()
	s.Config.Slot = slot
	return s.Copy(ctx, conn, name, cfg)
}
