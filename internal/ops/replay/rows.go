package replay

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/replication"
)

// rowRange selects the rows of a replay from tables. It has every row of the requested range, and may have earlier ones.
type rowRange struct {
	since   uint64 // the lowest transaction ID, for table.Query.Since
	times   Range  // for rows that have a commit time
	untimed bool   // whether rows without a commit time belong to it
}

func (s rowRange) has(row *table.Row) bool {
	if row.Event.Committed.IsZero() {
		return s.untimed
	}
	return s.times.contains(row.Event.Committed)
}

const trackCommits = "To have commit times of later rows: ALTER SYSTEM SET track_commit_timestamp = on, and restart Postgres"

// chooseRows translates the request into rows, and says how exact that is. Rows have no LSN, and mostly no commit time. But a checkpoint has a
// snapshot: all transactions below its xmin had ended before the checkpoint's LSN and time. An end cannot be found that way, because an UPDATE
// raises the transaction ID of a row.
func (r *run) chooseRows(ctx context.Context, snapshot *table.Snapshot) (rows rowRange, err error) {
	q := r.Request
	rows = rowRange{times: Range{Since: q.FromTime, Until: q.ToTime}, untimed: true}
	byTime := !q.FromTime.IsZero()
	switch {
	case !q.ToTime.IsZero() && !snapshot.CommitTimes:
		return rows, hint.Errorf("leave out --until to replay up to the newest row. "+trackCommits,
			"the commit times of rows are unknown, because track_commit_timestamp is off")
	case !byTime && q.FromName == "" && q.FromLSN == 0:
		return rows, nil
	case q.FromLSN > snapshot.LSN:
		return rows, hint.Errorf("`walferry checkpoint list` shows past LSNs", "LSN %s is after the end of this server's WAL, %s", q.FromLSN, snapshot.LSN)
	case byTime && snapshot.CommitTimes && r.timedSince(ctx, q.FromTime):
		r.Note("the start is exact: rows are chosen by their commit time, which for an updated row is that of the update")
		rows.untimed = false
		return rows, nil
	}
	start, err := r.startOfRows(ctx, snapshot)
	if _, none := errors.AsType[*database.NoCheckpointError](err); none && byTime {
		if err = nil; !snapshot.CommitTimes {
			err = hint.Errorf("leave out --since to replay all rows. "+trackCommits,
				"the commit times of rows are unknown, because track_commit_timestamp is off and there are no checkpoints")
		}
	}
	switch {
	case err != nil:
		return rows, err
	case start == nil:
		r.Note("the start is not exact: no checkpoint of this server says which rows are older. No row of the range is left out, " +
			"but all earlier ones may be replayed too")
	default:
		rows.since, _, _ = table.SnapshotLimits(start.Snapshot)
		r.Note(fmt.Sprintf("the start is not exact: it is transaction %d, by the checkpoint of %s at %s. No row of the range is left out. Rows from before "+
			"that checkpoint are replayed too if they were written just before it, or while an older transaction was open, or were updated since",
			rows.since, start.Time.UTC().Format(time.RFC3339), start.Pos))
	}
	return rows, nil
}

// timedSince reports whether it is certain that all rows since a time have a commit time. Rows from before track_commit_timestamp was turned on have none.
func (r *run) timedSince(ctx context.Context, since time.Time) bool {
	all, earlier := true, false // all rows have a commit time; one has an earlier one
	err := r.WithSQL(ctx, func(conn *pgx.Conn) error {
		if _, err := conn.Exec(ctx, "begin; set local lock_timeout = '1s'"); err != nil {
			return err
		}
		defer func() { _, _ = conn.Exec(ctx, "rollback") }() // or else a pooler closes its session
		tables, _ := r.Tables()
		for i := 0; i < len(tables) && !earlier; i++ {
			err := conn.QueryRow(ctx, `/* walferry:timed */ select $1 and count(at) = count(*), min(at) < $2 is true
				from (select pg_xact_commit_timestamp(xmin) from `+database.Published(tables[i]).String()+`) t(at)`, all, since).Scan(&all, &earlier)
			if err != nil {
				return err
			}
		}
		return nil
	})
	return err == nil && (all || earlier) // if a table cannot be read, the replay says why
}

// startOfRows returns the checkpoint that is closest before the request's start, or nil if there is none.
func (r *run) startOfRows(ctx context.Context, snapshot *table.Snapshot) (*checkpoint.Checkpoint, error) {
	if r.Store == nil {
		return nil, r.NoCheckpoint()
	}
	p, err := read(ctx, r.DB)
	if err != nil {
		return nil, err
	}
	before := func(c *checkpoint.Checkpoint) bool { return c.Pos <= r.Request.FromLSN }
	switch q := r.Request; {
	case q.FromName != "":
		saved, err := ops.SavedCheckpoint(p.values, r.CheckpointKey(), q.FromName)
		if err != nil {
			return nil, err
		}
		before = func(c *checkpoint.Checkpoint) bool { return c.Pos <= saved.Pos && !c.Time.After(saved.Time) }
	case !q.FromTime.IsZero():
		before = func(c *checkpoint.Checkpoint) bool { return !c.Time.After(q.FromTime.Add(-skew)) }
	}
	server, err := snapshot.Server(ctx)
	if err != nil {
		return nil, err
	}
	cfg, err := r.ConnConfig()
	if err != nil {
		return nil, err
	}
	found := checkpoint.ServerState{SystemID: server.SystemID, WALEnd: snapshot.LSN}
	if found.Timelines, err = replication.ReadTimelines(ctx, cfg, server); err != nil {
		return nil, err
	}
	_, next, _ := table.SnapshotLimits(snapshot.XIDs)
	return closest(p.checkpoints(), found, next, before), nil
}

// closest returns the checkpoint with the highest xmin among those that are before the start. next is the server's next transaction ID. After a
// promotion or a restore, transaction IDs are used again, so checkpoints in WAL that the server has lost do not count.
func closest(known []checkpoint.Checkpoint, found checkpoint.ServerState, next uint64, before func(*checkpoint.Checkpoint) bool) (best *checkpoint.Checkpoint) {
	slices.SortFunc(known, func(a, b checkpoint.Checkpoint) int { return b.Time.Compare(a.Time) })
	end, highest := found.WALEnd, uint64(0)
	for i := range known {
		c := &known[i]
		if !c.On(found.SystemID, found.Timelines) || c.Pos > end {
			continue
		}
		end = c.Pos
		if xmin, _, ok := table.SnapshotLimits(c.Snapshot); ok && highest < xmin && xmin <= next && before(c) {
			best, highest = c, xmin
		}
	}
	return best
}

// sharpen gives c the server's present snapshot, if no WAL was written since c. The bridge's snapshots are some seconds older than its checkpoints,
// so a replay from tables would begin that much earlier. If Postgres does not answer, c stays as it is.
func sharpen(ctx context.Context, db database.DB, c *checkpoint.Checkpoint) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	_ = db.WithSQL(ctx, func(conn *pgx.Conn) error {
		server, err := replication.ReadServer(ctx, conn)
		if err != nil || server.SystemID != c.SystemID || server.Timeline != c.Timeline {
			return err
		}
		slot, err := replication.ReadSlot(ctx, conn, db.Database.Slot)
		if err == nil && c.Pos <= slot.SnapshotLSN && replication.Reached(c.Pos, slot.SnapshotLSN) {
			c.Snapshot = slot.Snapshot
		}
		return err
	})
}
