package replay

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
)

// Reach says from what a saved checkpoint can be replayed. It is "" if that is not known.
type Reach string

// The values of Reach.
const (
	InWAL       Reach = "wal"
	OnlyInTable Reach = "table"
)

// reachTimeout limits FindReach, because checkpoints can be saved and listed while Postgres is down.
const reachTimeout = 5 * time.Second

// FindReach sets Reach and Room of each checkpoint. After an error, they are not known.
func FindReach(ctx context.Context, db database.DB, saved []Saved) error {
	if len(saved) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()

	var slot *replication.Slot
	var found checkpoint.ServerState
	err := withConnection(ctx, db, func(conn *pgx.Conn) (err error) {
		var server replication.Server
		if slot, server, err = readRetention(ctx, db, conn); err != nil {
			return err
		}
		found = checkpoint.ServerState{SystemID: server.SystemID, WALEnd: slot.SnapshotLSN}

		// Only a role with REPLICATION can read the history, and it matters only after a promotion.
		isEarlier := func(s Saved) bool {
			return s.Checkpoint.SystemID == server.SystemID && s.Checkpoint.Timeline < server.Timeline
		}
		if slices.ContainsFunc(saved, isEarlier) {
			found.Timelines, err = replication.ReadTimelines(ctx, pg.TargetOf(conn), server)
		} else {
			found.Timelines = replication.UnknownTimelines(server.Timeline)
		}
		return err
	})
	keepsNoWAL := errors.Is(err, errNoRetention) || errors.Is(err, replication.ErrNoSlot) || wal.IsLost(err)
	if err != nil && !keepsNoWAL {
		return err
	}

	for i := range saved {
		s := &saved[i]
		s.Reach = OnlyInTable
		if !keepsNoWAL && s.isKept(slot, found) {
			s.Reach = InWAL
			s.Room = s.room(slot, db.Database.Retain)
		}
	}
	return nil
}

// isKept reports whether the retention slot has the WAL after s.
func (s *Saved) isKept(slot *replication.Slot, found checkpoint.ServerState) bool {
	left, err := s.Checkpoint.CommonHistory(found)
	return err == nil && slot.ConfirmedFlush <= s.Checkpoint.Pos && s.Checkpoint.Pos <= left
}

// room returns Saved.Room. It is 0 if the WAL stays only until the retention slot advances next.
func (s *Saved) room(slot *replication.Slot, limits config.Retain) *int64 {
	limit := int64(limits.MaxBytes)
	if slot.KeepLimit >= 0 && (limit == 0 || slot.KeepLimit < limit) {
		limit = slot.KeepLimit
	} else if limit == 0 {
		return nil
	}

	written := max(int64(slot.ServerLSN)-int64(s.Checkpoint.Pos), 0)
	return new(max(limit-written, 0))
}
