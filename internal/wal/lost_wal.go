package wal

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// RecordLostWAL stores the range of published events that a promotion has discarded, if there is one. Call it before
// the checkpoint in store is replaced, because only that checkpoint shows the range.
func RecordLostWAL(ctx context.Context, db database.DB, store checkpoint.Store, server checkpoint.ServerState) error {
	c, err := checkpoint.Parse(store.Values()[db.CheckpointKey()])
	if err != nil {
		return nil //nolint:nilerr // without a checkpoint, nothing is known to be published
	}
	server.Start = 0                               // a slot that is ahead of the checkpoint would hide the range
	resume, _ := state.Resume(db.Store, c, server) // the caller deals with a gap
	lost := resume.LostWAL
	if !mayHaveHadEvents(db, store.Values(), c, server.Sent, lost) {
		return nil
	}
	found := state.LostWAL{SystemID: c.SystemID, Timeline: c.Timeline, From: lost.From, To: lost.To}
	return addLostWAL(db, store.Values(), found, func(key string, value []byte) error { return store.Write(ctx, state.Values{key: value}) })
}

// mayHaveHadEvents reports whether events of a lost range, which may be empty, can have been published. sent is that of
// checkpoint.ServerState.
func mayHaveHadEvents(db database.DB, values state.Values, c *checkpoint.Checkpoint, sent event.LSN, lost checkpoint.Range) bool {
	return lost != (checkpoint.Range{}) && max(sent, lastPublished(db, values, c)) >= lost.From
}

// lastPublished returns an upper limit for the commit LSNs of the events that the store knows to be published on c's timeline.
func lastPublished(db database.DB, values state.Values, c *checkpoint.Checkpoint) event.LSN {
	last := c.Progress().Last.Commit // the highest LSN if it is not known
	if store, ok := db.Store.(state.Copied); ok {
		if copied, _, _ := store.Copy(); copied != nil && copied.Timeline == c.Timeline { // state.Resume reports an error
			last = max(last, copied.Progress().Last.Commit)
		}
	}
	repaired, ok := state.RepairedIn(values, db.CheckpointKey())
	repairedOnTimeline := ok && repaired.SystemID == c.SystemID && repaired.Timeline == c.Timeline
	if repairedOnTimeline {
		last = max(last, repaired.LSN)
	}
	return last
}

func addLostWAL(db database.DB, values state.Values, found state.LostWAL, put func(key string, value []byte) error) error {
	found.Found = time.Now().UTC()
	stored := state.LostRangesIn(values, db.CheckpointKey())
	all := stored.With(found)
	if slices.Equal(all, stored) {
		return nil
	}
	value, err := json.Marshal(all)
	if err == nil {
		err = put(state.LostWALKey.Of(db.CheckpointKey()), value)
	}
	if err != nil {
		return fmt.Errorf("record the WAL that a promotion has discarded: %w", err)
	}
	return nil
}

func logLostWAL(db database.DB, lost checkpoint.Range, timeline uint32) {
	db.Log.Warn().Stringer("from", lost.From).Stringer("to", lost.To).Uint32("timeline", timeline).
		Msg("events in this LSN range were published, but the new primary does not have their WAL: they may not exist in the database")
}

// reportSentAndLost is for a former leader that does not get the slot after a promotion. It alone knows what it has sent
// after the last checkpoint. If the state is in the same database, the promotion has set that checkpoint back too.
func (r *Runner) reportSentAndLost(ctx context.Context, conn *pgx.Conn, openErr error) error {
	db := r.outlet.DB
	slotIsGone := errors.Is(openErr, replication.ErrNoSlot) || IsLost(openErr)
	lacksSlot := slotIsGone || r.outlet.Classify(openErr) == source.Standby
	mayKnowMore := r.sent.CommitLSN != 0 && !db.ExactlyOnce && db.Store != nil
	if !lacksSlot || !mayKnowMore {
		return nil
	}
	server, err := replication.ReadServer(ctx, conn)
	if err != nil || server.Timeline <= r.sent.Timeline {
		return err
	}
	timelines, err := replication.ReadTimelines(ctx, pg.TargetOf(conn), server)
	if err != nil {
		return err
	}
	c, values, err := db.ReadCheckpoints(ctx)
	if err != nil || c == nil || c.SystemID != server.SystemID {
		return err
	}
	if _, end, ok := timelines.Bounds(r.sent.Timeline); ok && r.sent.CommitLSN >= end {
		logLostWAL(db, checkpoint.Range{From: end, To: r.sent.CommitLSN}, server.Timeline)
		found := state.LostWAL{SystemID: server.SystemID, Timeline: r.sent.Timeline, From: end, To: r.sent.CommitLSN}
		if err := addLostWAL(db, values, found, func(key string, value []byte) error { return state.Put(ctx, db.Store, key, value) }); err != nil {
			return err
		}
	}
	r.sent = event.Position{}
	return nil
}
