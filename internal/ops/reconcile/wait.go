package reconcile

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/replication"
)

// waitEvery is how often waitForSlot polls the slot.
const waitEvery = 250 * time.Millisecond

// waitForSlot waits until the slot's confirmed_flush_lsn reaches the LSN of the table snapshot. By then Kafka should have every visible row.
func (w *run) waitForSlot(ctx context.Context) error {
	_, published := w.o.Tables() // check the publication first: if it lacks a table, all of that table's rows would be reported missing
	if _, err := replication.CheckPublication(ctx, w.conn, w.o.Database.Publication, published); err != nil {
		return err
	}
	report, first := w.progress(StageWait), event.LSN(0)
	over := time.After(w.o.Timeout)
	for {
		slot, err := replication.ReadSlot(ctx, w.conn, w.o.Database.Slot)
		if err == nil {
			err = slot.Check(w.server.Database)
		}
		if err != nil {
			return err
		}
		if replication.Reached(slot.ConfirmedFlush, w.lsn) {
			return nil
		}
		if first == 0 {
			first = slot.ConfirmedFlush
			if !slot.Active && w.o.Say != nil {
				w.o.Say(fmt.Sprintf("nobody reads slot %q: start `walferry run`. reconcile waits for it up to %s", slot.Name, w.o.Timeout))
			}
		}
		report(int64(slot.ConfirmedFlush-first)>>10, int64(w.lsn-first)>>10)
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-over:
			return w.notConfirmed(slot)
		case <-time.After(waitEvery):
		}
	}
}

// notConfirmed returns the timeout error for a slot whose confirmed_flush_lsn has not reached the LSN of the table snapshot.
func (w *run) notConfirmed(slot *replication.Slot) error {
	next, who := "if `walferry status` says that it lags, wait until it has caught up, or raise --timeout", "a bridge reads it"
	if !slot.Active {
		next, who = "start `walferry run`, then run `walferry reconcile` again", "nobody reads it"
	}
	return hint.Errorf(next, "slot %q has not confirmed %s within %s, so Kafka may not have all rows yet: it is at %s, %s before that, and %s",
		slot.Name, w.lsn, w.o.Timeout, slot.ConfirmedFlush, humanize.IBytes(uint64(w.lsn-slot.ConfirmedFlush)), who)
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
