package status

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// findReplays adds the replays that run, or whose WAL is still kept. An abandoned replay stays
// stored, and is no longer shown once nobody can resume it.
func (r *Report) findReplays(ctx context.Context, v *View) {
	passed, _ := v.DB.Source().Passed(v.values) // doctor reports a checkpoint that cannot be read
	stored := monitor.StoredOf(v.values, v.DB.CheckpointKey(), passed).Replays
	if len(stored) == 0 || r.Slot == nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	err := v.DB.PG.With(ctx, func(conn *pgx.Conn) (err error) {
		r.Replays, err = unfinished(ctx, conn, v.DB.Database.RetentionName(), stored)
		return err
	})
	if err != nil {
		r.Errors = append(r.Errors, "look for running replays: "+err.Error())
	}
}

func unfinished(ctx context.Context, conn *pgx.Conn, retention string, stored []state.Replay) (replays []state.Replay, _ error) {
	slot, err := replication.ReadSlot(ctx, conn, retention)
	if err != nil && !errors.Is(err, replication.ErrNoSlot) {
		return nil, err
	}
	keepsWAL := err == nil && slot.WALStatus != "lost"

	for _, replay := range stored {
		if replay.Running, err = commands.ReplayRuns(ctx, conn, replay.ID); err != nil {
			return nil, err
		}
		if replay.Running || keepsWAL && replay.Reached >= slot.ConfirmedFlush {
			replays = append(replays, replay)
		}
	}
	return replays, nil
}
