package wal

import (
	"cmp"
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// Hold implements source.Source.
func (s Slot) Hold(ctx context.Context, conn *pgx.Conn) (source.Hold, error) {
	slot, err := replication.ReadSlot(ctx, conn, s.Config.Slot)
	switch {
	case errors.Is(err, replication.ErrNoSlot):
		return source.Hold{}, nil
	case err != nil || !slot.Active:
		return source.Hold{}, err
	}
	return source.Hold{Holder: cmp.Or(slot.Holder, "pid "+slot.ActivePID), Turn: slot.ActivePID}, nil
}
