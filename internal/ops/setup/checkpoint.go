package setup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/impl/source/wal"
	"github.com/walferry/walferry/internal/ops/recovery"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// firstCheckpoint writes the slot's first checkpoint to Kafka, if one is needed.
func (s *setup) firstCheckpoint(ctx context.Context) error {
	if !s.needsCheckpoint {
		return nil
	}
	return s.patiently(ctx, s.writeCheckpoint)
}

// patiently repeats a write to the store after temporary errors, for example while brokers load their transaction state.
func (s *setup) patiently(ctx context.Context, write func(context.Context) error) error {
	for waits := false; ; waits = true {
		err := write(ctx)
		explained, ok := errors.AsType[*bridge.Error](bridge.Explain(s.Database.Name, err))
		if !ok || explained.Class != bridge.Retry || ctx.Err() != nil {
			return err
		}
		if !waits {
			s.did("waits for " + s.Store.Place() + ": " + err.Error())
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(time.Second):
		}
	}
}

// writeCheckpoint writes a checkpoint at the slot's start LSN, before anything is streamed. If an earlier slot left a checkpoint, that
// one is first saved under a name, for `walferry recover --from`.
func (s *setup) writeCheckpoint(ctx context.Context) error {
	slot, err := replication.ReadSlot(ctx, s.conn, s.Database.Slot)
	if err != nil {
		return err
	}
	place, key := s.Store, s.CheckpointKey()
	store, err := place.Acquire(ctx, s.server.SystemID)
	if err != nil {
		return err
	}
	defer store.Close()
	kept := ""
	if store.Values()[key] != nil {
		if err := s.recordLostWAL(ctx, store, slot); err != nil {
			return err
		}
		if kept, err = checkpoint.SaveGap(ctx, store, key); err != nil {
			return err
		}
	} else if err := ignored.Note(ctx, s.DB); err != nil { // beside a checkpoint, a rule that is not stored counts as an edit
		return err
	}
	timelines, _ := replication.ParseTimelines(s.server.Timeline, "") // cannot fail: the timeline history is empty
	start := slot.ConfirmedFlush
	server := checkpoint.ServerState{
		Slot: slot.Name, SystemID: s.server.SystemID, Timelines: timelines, Start: start, WALEnd: slot.SnapshotLSN, Membership: s.publication.Membership,
	}
	streak := delivery.Resume(s.DB, store.Values(), server)
	streak.Break()
	if err := streak.Follow(ctx, s.DB, s.publication); err != nil {
		return err
	}
	resume := checkpoint.Resume{From: replication.Progress{Flushed: start}, Snapshot: s.snapshot}
	first := delivery.FirstCheckpoint{Server: server, Publication: s.publication, Resume: resume, Streak: streak}
	if s.leftOutRows != nil && s.leftOutRows.Rows > 0 { // before the checkpoint, with which a second run would not look again
		if err := store.Write(ctx, s.leftOutRows.Values(s.DB)); err != nil {
			return fmt.Errorf("record the rows that are left out: %w", err)
		}
	}
	if kept == "" && s.leftOutRows == nil { // otherwise the tables may have rows that are neither counted nor unsent
		if first.Totals, err = database.FirstTotals(ctx, s.DB, s.conn, s.publication); err != nil {
			return err
		}
	}
	if err := first.Write(ctx, s.DB, store); err != nil {
		return err
	}
	if kept != "" {
		open := source.OpenGaps(store.Values(), s.CheckpointKey())
		s.did(fmt.Sprintf("kept the checkpoint before the gap as %s: %s", kept, source.HowToCloseGaps(open)))
	}
	s.detail(fmt.Sprintf("wrote the first checkpoint, at %s, to %s", start, place.Place()))
	if kept != "" {
		return nil
	}
	if !s.Database.PrefixGiven {
		s.did("logical messages are not published, because messages.prefix is not set")
	}
	return s.noteForeignSlot(ctx)
}

// noteForeignSlot says that init has taken a slot which it has not created. A crash resets the statistics by which checkUnread
// recognizes the slot of another program.
func (s *setup) noteForeignSlot(ctx context.Context) error {
	if s.slot == nil {
		return nil
	}
	looksForeign, err := wal.MayAwaitAdoption(ctx, s.DB, s.conn)
	if looksForeign {
		s.did(fmt.Sprintf("note: adopted the existing slot %s, so `walferry drop` removes it. No other program, such as Debezium, may read it now", s.slot.Name))
	}
	return err
}

// recordLostWAL is wal.RecordLostWAL for a gap that is accepted.
func (s *setup) recordLostWAL(ctx context.Context, store checkpoint.Store, slot *replication.Slot) error {
	timelines, err := replication.ReadTimelines(ctx, s.conn.Config(), s.server)
	if err != nil {
		return err
	}
	server := checkpoint.ServerState{Slot: slot.Name, SystemID: s.server.SystemID, Timelines: timelines, WALEnd: slot.SnapshotLSN}
	return wal.RecordLostWAL(ctx, s.DB, store, server)
}

// awaitNoOtherLeader keeps a setup on a copy from replacing the checkpoint of the running original.
func (s *setup) awaitNoOtherLeader(ctx context.Context) error {
	if replacesCheckpoint := s.needsCheckpoint && !s.firstSlot; !replacesCheckpoint {
		return nil
	}
	return recovery.AwaitNoOtherLeader(ctx, recovery.Options{DB: s.DB, Say: s.did}, s.owner)
}
