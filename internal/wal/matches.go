package wal

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
)

// matchPatience limits the wait for the bridge to find a table. It looks for new ones at each WatchInterval.
const matchPatience = time.Minute

// AwaitMatches gives a running bridge time to find the new matches of a command, so that they have a streak and totals. It is no error if the
// bridge does not find one: the command then has no proof for that table.
func (s Slot) AwaitMatches(ctx context.Context, conn *pgx.Conn, w source.Wait) error {
	if len(s.db.Matches) == 0 || s.db.Store == nil {
		return nil
	}
	if lacks, err := s.lacksMatch(ctx, conn); !lacks {
		return err
	}
	defer state.Hurry(ctx, s.db.Store)()
	for end := time.Now().Add(min(w.Timeout, matchPatience)); time.Now().Before(end); wait.For(ctx, waitEvery) {
		if lacks, err := s.lacksMatch(ctx, conn); !lacks {
			return err
		}
		if hold, err := s.Hold(ctx, conn); hold.Holder == "" {
			return err
		}
	}
	return nil
}

// lacksMatch reports whether the bridge has yet to find a table that its own patterns match too.
func (s Slot) lacksMatch(ctx context.Context, conn *pgx.Conn) (bool, error) {
	c, values, err := s.checkpoint(ctx)
	if err != nil {
		return false, err
	}
	followed := delivery.Load(s.db, values).Tables
	memory := s.db.Remember(values).Memory()
	for name, m := range s.db.Matches {
		found := c.Membership[name] != "" && followed[name] != nil && followed[name].OID == m.OID
		if !found && memory.Expects(name) && !m.Dropped(ctx, conn) {
			return true, nil
		}
	}
	return false, nil
}
