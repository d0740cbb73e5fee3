package replay

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// rowStart is what is known about the start of a replay from tables. It is zero without a start.
type rowStart struct {
	// time is what the age of a row is compared with. It is zero for an LSN that no checkpoint precedes.
	time time.Time
	// xid is for table.Query.Since: all lower transactions had ended before the start. It is the xmin of a checkpoint's snapshot, or 0.
	xid uint64
	// checkpoint is that checkpoint, if it is close enough to bound the range.
	checkpoint *checkpoint.Checkpoint
	// noCheckpoints is true if the deployment has none at all, as with polling.
	noCheckpoints bool
	// commitTimes is true if track_commit_timestamp is on.
	commitTimes bool
	// timed is true if a row has an earlier commit time, so that rows without one are earlier too. Otherwise commit times bound nothing:
	// they may all be those of the restore of a dump.
	timed bool
}

// startOfRows finds out what can bound the start of the request.
func (r *run) startOfRows(ctx context.Context, snapshot *table.Snapshot, queries []table.Query) (start rowStart, err error) {
	q := r.Request
	if !q.hasStart() {
		return start, nil
	}
	if q.FromLSN > snapshot.LSN {
		return start, hint.Errorf("`walferry checkpoint list` shows past LSNs", "LSN %s is after the end of this server's WAL, %s", q.FromLSN, snapshot.LSN)
	}
	start = rowStart{time: q.FromTime, commitTimes: snapshot.CommitTimes}
	byTime := !q.FromTime.IsZero()
	if byTime && snapshot.CommitTimes {
		if start.timed, err = anyCommittedBefore(ctx, snapshot, queries, q.FromTime); start.timed || err != nil {
			return start, err
		}
	}
	err = r.findCheckpoint(ctx, snapshot, &start)
	_, start.noCheckpoints = errors.AsType[*database.NoCheckpointError](err)
	if byTime && (start.noCheckpoints || snapshot.CommitTimes) { // with commit times, a replay works even if the checkpoints cannot be read
		return start, nil
	}
	return start, err
}

// anyCommittedBefore reports whether a row of the tables has a commit time before since.
func anyCommittedBefore(ctx context.Context, snapshot *table.Snapshot, queries []table.Query, since time.Time) (bool, error) {
	for _, q := range queries {
		earlier := table.Query{Table: q.Table, Match: q.Match, SkipsUnfit: q.SkipsUnfit, Where: commitTimeSQL(snapshot) + " < " + timeSQL(since)}
		if n, err := snapshot.CountUpTo(ctx, earlier, 1); n > 0 || err != nil {
			return n > 0, err
		}
	}
	return false, nil
}

// findCheckpoint completes start with the checkpoint that is closest before it, if there is one.
func (r *run) findCheckpoint(ctx context.Context, snapshot *table.Snapshot, start *rowStart) error {
	if r.DB.Store == nil {
		return r.DB.NoCheckpoint()
	}
	p, err := read(ctx, r.DB)
	if err != nil {
		return err
	}
	q := r.Request
	before := func(c *checkpoint.Checkpoint) bool { return c.Pos <= q.FromLSN }
	switch {
	case q.FromName != "":
		saved, err := commands.SavedCheckpoint(p.values, r.DB.CheckpointKey(), q.FromName)
		if err != nil {
			return err
		}
		start.time = timeOf(saved)
		before = func(c *checkpoint.Checkpoint) bool { return c.Pos <= saved.Pos && !c.Time.After(saved.Time) }
	case !q.FromTime.IsZero():
		before = func(c *checkpoint.Checkpoint) bool { return !c.Time.After(q.FromTime.Add(-skew)) }
	}
	c, err := r.closestOnServer(ctx, snapshot, p, before)
	if c == nil {
		return err
	}
	start.xid, _, _ = table.SnapshotLimits(c.Snapshot)
	if start.time.IsZero() {
		start.time = timeOf(c)
	}
	// Before the index begins, the closest checkpoint is a saved one, which may be months too early.
	beforeIndex := time.Since(q.FromTime) > checkpoint.IndexKept
	distant := c.Time.Before(q.FromTime.Add(-ageMargin))
	if !beforeIndex || !distant {
		start.checkpoint = c
	}
	return nil
}

// timeOf returns the time from which the events after a checkpoint have committed. It prefers the last commit, because the bridge may have been behind.
func timeOf(c *checkpoint.Checkpoint) time.Time {
	if c.Last.LSN != 0 && c.Last.Time.Unix() > 0 {
		return c.Last.Time
	}
	return c.Time
}

// closestOnServer is closest for the server of a snapshot.
func (r *run) closestOnServer(ctx context.Context, snapshot *table.Snapshot, p *positions, before func(*checkpoint.Checkpoint) bool) (*checkpoint.Checkpoint, error) {
	server, err := snapshot.Server(ctx)
	if err != nil {
		return nil, err
	}
	cfg, err := r.DB.PG.Target(ctx)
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
	_ = db.PG.With(ctx, func(conn *pgx.Conn) error {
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
