package reconcile

import (
	"context"
	"errors"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/replication"
)

// waitForSlot waits until the slot's confirmed_flush_lsn reaches the LSN of the table snapshot. By then Kafka should have every visible row.
func (w *run) waitForSlot(ctx context.Context) error {
	_, published := w.o.Tables() // check the publication first: if it lacks a table, all of that table's rows would be reported missing
	if _, err := replication.CheckPublication(ctx, w.conn, w.o.Database.Publication, published); err != nil {
		return err
	}
	return ops.Wait{
		Command: "reconcile", Slot: w.o.Database.Slot, Database: w.server.Database, Timeout: w.o.Timeout, Say: w.o.Say, Progress: w.progress(StageWait),
	}.Confirmed(ctx, w.conn, w.lsn)
}

// readHistory loads this server's Postgres snapshots from past checkpoints. They help to tell missing Kafka records from expired ones.
func (w *run) readHistory(ctx context.Context) error {
	if w.o.Checkpoint.Topic == "" {
		return nil
	}
	_, values, err := w.o.ReadCheckpoints(ctx)
	if _, corrupt := errors.AsType[*checkpoint.CorruptError](err); err != nil && !corrupt { // only past checkpoints must be readable
		return err
	}
	w.history = snapshots(checkpoint.Index(values, w.o.CheckpointKey()), w.server)
	return nil
}

// snapshots extracts the Postgres snapshots from past checkpoints. It keeps only those of this cluster and timeline, because a promotion
// may reuse transaction IDs. If the IDs ever moved backwards, as after a restore, it keeps only the snapshots from that point on.
func snapshots(entries []checkpoint.Entry, server replication.Server) (history []snapshot) {
	last := event.LSN(0)
	for _, e := range entries {
		xmin, xmax, ok := ops.SnapshotLimits(e.Snapshot)
		if e.SystemID != server.SystemID || e.Timeline != server.Timeline || !ok {
			continue
		}
		if n := len(history); n > 0 && (xmax < history[n-1].xmax || xmin < history[n-1].xmin || e.Pos < last) {
			history = nil
		}
		history, last = append(history, snapshot{xmin, xmax}), e.Pos
	}
	return history
}

func morePartitions(topic string) error {
	return hint.Errorf("run it again", "topic %q was given more partitions while it was read", topic)
}
