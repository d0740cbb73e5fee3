package wal

import (
	"cmp"
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/replication"
)

// Holder implements source.Source.
func (s Slot) Holder(ctx context.Context, conn *pgx.Conn) (string, error) {
	slot, err := replication.ReadSlot(ctx, conn, s.Config.Slot)
	switch {
	case errors.Is(err, replication.ErrNoSlot):
		return "", nil
	case err != nil || !slot.Active:
		return "", err
	}
	return cmp.Or(slot.Holder, "pid "+slot.ActivePID), nil
}
