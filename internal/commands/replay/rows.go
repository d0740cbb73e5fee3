package replay

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// rowStart is what is known about the start of a replay from tables. It is zero without a start.
//
// A row has no LSN, so three things can tell that it is before the start: its commit time,
// its transaction ID beside that of a checkpoint, and its age by a column.
type rowStart struct {
	// commitTimes is true if track_commit_timestamp is on.
	commitTimes bool
	// hasEarlierCommit is true if a row has a commit time before the start. Rows without one are
	// then earlier too. Otherwise commit times bound nothing: all may be from the restore of a dump.
	hasEarlierCommit bool

	// xid is for table.Query.Since: all lower transactions had ended before the start.
	// It is the xmin of the closest checkpoint's snapshot, or 0.
	xid uint64
	// checkpoint is that checkpoint, if it is close enough to bound the range.
	checkpoint *checkpoint.Checkpoint
	// noCheckpoints is true if the deployment has none at all, as with polling.
	noCheckpoints bool

	// time is what the age of a row is compared with. It is zero for an LSN that no checkpoint precedes.
	time time.Time
}

// startOfRows finds out what can bound the start of the request.
func (r *run) startOfRows(ctx context.Context, snapshot *table.Snapshot, queries []table.Query) (start rowStart, err error) {
	request := r.Request
	if !request.hasStart() {
		return rowStart{}, nil
	}
	if request.FromLSN > snapshot.LSN {
		return rowStart{}, hint.Errorf("`walferry checkpoint list` shows past LSNs",
			"LSN %s is after the end of this server's WAL, %s", request.FromLSN, snapshot.LSN)
	}
	start = rowStart{time: request.FromTime, commitTimes: snapshot.CommitTimes}
	byTime := !request.FromTime.IsZero()
	byCommitTime := byTime && snapshot.CommitTimes
	if byCommitTime {
		start.hasEarlierCommit, err = anyCommittedBefore(ctx, snapshot, queries, request.FromTime)
		if start.hasEarlierCommit || err != nil {
			return start, err
		}
	}

	err = r.findCheckpoint(ctx, snapshot, &start)
	start.noCheckpoints = match.Of[*database.NoCheckpointError](err)
	byAgeAlone := byTime && start.noCheckpoints
	if byCommitTime || byAgeAlone { // neither needs a checkpoint that can be read
		return start, nil
	}
	return start, err
}

// dateEnd replaces an end in the WAL by a time, because a row has no LSN. That is the time of the first
// checkpoint at or after the end. If there is none yet, the replay has no end.
func (r *run) dateEnd(ctx context.Context) error {
	q := &r.Request
	if q.ToLSN == 0 && q.ToName == "" {
		return nil
	}
	stored, err := read(ctx, r.DB)
	if err != nil {
		return err
	}

	end := stored.firstFrom(q.ToLSN)
	if q.ToName != "" {
		if end, err = stored.saved(q.ToName); err != nil {
			return err
		}
		q.ToLSN = end.Pos
	}
	start := q.FromLSN
	if saved, err := stored.saved(q.FromName); err == nil && end != nil && saved.SystemID == end.SystemID {
		start = saved.Pos
	}
	if q.ToLSN < start {
		return hint.Errorf("choose a later --until", "the end, %s, is before %s, where the replay begins", q.ToLSN, start)
	}

	r.warn("rows from after the end may be extra, because a row has no LSN")
	q.ToLSN, q.ToName = 0, ""
	if end != nil { // the last commit has its time from Postgres' clock, which may be ahead of ours
		q.ToTime = slices.MaxFunc([]time.Time{end.Time, end.Last.Time}, time.Time.Compare)
	}
	return nil
}

// anyCommittedBefore reports whether a row of the tables has a commit time before since.
func anyCommittedBefore(ctx context.Context, snapshot *table.Snapshot, queries []table.Query, since time.Time) (bool, error) {
	isEarlier := commitTimeSQL(snapshot) + " < " + timeSQL(since)
	for _, q := range queries {
		earlier := table.Query{Table: q.Table, Match: q.Match, SkipsUnfit: q.SkipsUnfit, Where: isEarlier}
		n, err := snapshot.CountUpTo(ctx, earlier, 1)
		if n > 0 || err != nil {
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
	stored, err := read(ctx, r.DB)
	if err != nil {
		return err
	}
	var saved *checkpoint.Checkpoint
	if name := r.Request.FromName; name != "" {
		if saved, err = stored.saved(name); err != nil {
			return err
		}
		start.time = timeOf(saved)
	}
	server, err := serverOf(ctx, r.DB, snapshot)
	if err != nil {
		return err
	}
	_, nextXID, _ := table.SnapshotLimits(snapshot.XIDs)
	c := closest(stored.checkpoints(), server, nextXID, isBeforeStart(r.Request, saved))
	if c == nil {
		return nil
	}

	start.xid, _, _ = table.SnapshotLimits(c.Snapshot)
	if start.time.IsZero() {
		start.time = timeOf(c)
	}
	// Before the index begins, the closest checkpoint is a saved one, which may be months too early.
	startsBeforeIndex := time.Since(r.Request.FromTime) > checkpoint.IndexKept
	isDistant := c.Time.Before(r.Request.FromTime.Add(-ageMargin))
	if !startsBeforeIndex || !isDistant {
		start.checkpoint = c
	}
	return nil
}

// isBeforeStart returns the test for a checkpoint that is not later than the start of a request.
// saved is the checkpoint that the request names, or nil.
func isBeforeStart(request Request, saved *checkpoint.Checkpoint) func(*checkpoint.Checkpoint) bool {
	return func(c *checkpoint.Checkpoint) bool {
		switch {
		case saved != nil:
			return c.Pos <= saved.Pos && !c.Time.After(saved.Time)
		case !request.FromTime.IsZero():
			return !c.Time.After(request.FromTime.Add(-skew))
		}
		return c.Pos <= request.FromLSN
	}
}

// timeOf returns the time from which the events after a checkpoint have committed.
// It prefers the last commit, because the bridge may have been behind.
func timeOf(c *checkpoint.Checkpoint) time.Time {
	hasLastCommit := c.Last.LSN != 0 && c.Last.Time.Unix() > 0
	if hasLastCommit {
		return c.Last.Time
	}
	return c.Time
}

// serverOf returns the history of the server that a snapshot has reached, up to that snapshot.
func serverOf(ctx context.Context, db database.DB, snapshot *table.Snapshot) (checkpoint.ServerState, error) {
	server, err := snapshot.Server(ctx)
	if err != nil {
		return checkpoint.ServerState{}, err
	}
	target, err := db.PG.Target(ctx)
	if err != nil {
		return checkpoint.ServerState{}, err
	}
	timelines, err := replication.ReadTimelines(ctx, target, server)
	return checkpoint.ServerState{SystemID: server.SystemID, Timelines: timelines, WALEnd: snapshot.LSN}, err
}

// closest returns the checkpoint with the highest xmin among those that are before the start, or nil.
//
// After a promotion or a restore, transaction IDs are used again, so checkpoints in WAL that the
// server has lost do not count. Such a checkpoint is on another timeline, or beyond a newer one.
func closest(all []checkpoint.Checkpoint, server checkpoint.ServerState, nextXID uint64,
	isBefore func(*checkpoint.Checkpoint) bool,
) (best *checkpoint.Checkpoint) {
	newestFirst := func(a, b checkpoint.Checkpoint) int { return b.Time.Compare(a.Time) }
	slices.SortFunc(all, newestFirst)
	end := server.WALEnd
	var highestXmin uint64
	for i := range all {
		c := &all[i]
		isInLostWAL := !c.On(server.SystemID, server.Timelines) || c.Pos > end
		if isInLostWAL {
			continue
		}
		end = c.Pos
		xmin, _, hasSnapshot := table.SnapshotLimits(c.Snapshot)
		isUsable := hasSnapshot && xmin <= nextXID
		if isUsable && xmin > highestXmin && isBefore(c) {
			best = c
			highestXmin = xmin
		}
	}
	return best
}

// sharpen gives c the server's present snapshot, if no WAL was written since c. The bridge's
// snapshots are some seconds older than its checkpoints, so a replay from tables would begin that
// much earlier. If Postgres does not answer, c stays as it is.
func sharpen(ctx context.Context, db database.DB, c *checkpoint.Checkpoint) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	_ = db.PG.With(ctx, func(conn *pgx.Conn) error {
		server, err := replication.ReadServer(ctx, conn)
		if err != nil {
			return err
		}
		isItsServer := server.SystemID == c.SystemID && server.Timeline == c.Timeline
		if !isItsServer {
			return nil
		}
		slot, err := replication.ReadSlot(ctx, conn, db.Database.Slot)
		if err != nil {
			return err
		}
		isAtEndOfWAL := c.Pos <= slot.SnapshotLSN && replication.Reached(c.Pos, slot.SnapshotLSN)
		if isAtEndOfWAL {
			c.Snapshot = slot.Snapshot
		}
		return nil
	})
}
