package recovery

import (
	"context"
	"slices"
	"time"

	"github.com/walferry/walferry/internal/health/guard"
)

// nameOpenTransactions names the old transactions that a new slot has to wait for. One whose age is hidden must last a second.
func (r *recovery) nameOpenTransactions(ctx context.Context) error {
	if r.kept != nil {
		return nil
	}
	const named = 5
	before, err := guard.OpenTransactions(ctx, r.conn, named)
	if before = slices.DeleteFunc(before, func(t guard.Transaction) bool { return !t.MayBeOld() }); len(before) == 0 {
		return err
	}
	select {
	case <-ctx.Done():
	case <-time.After(time.Second):
	}
	open, err := guard.OpenTransactions(ctx, r.conn, named)
	for _, t := range open {
		if slices.ContainsFunc(before, func(b guard.Transaction) bool { return b.XID == t.XID }) {
			r.tell("a new slot has to wait for %s. To continue, %s", &t, t.Cure())
		}
	}
	return err
}
