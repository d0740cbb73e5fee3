package reconcile

import (
	"context"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/delivery/halt"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

func (w *run) wait() source.Wait {
	command := "reconcile"
	if w.o.fullRepair() {
		command = "repair"
	}
	return source.Wait{Command: command, Timeout: w.o.Timeout, Say: w.o.Say}
}

// waitForSlot waits until the slot's confirmed_flush_lsn reaches the LSN of the table snapshot. By then Kafka should have every visible row.
func (w *run) waitForSlot(ctx context.Context) error {
	wait := w.wait()
	if w.o.Progress != nil {
		wait.Progress = func(done, total int64) { w.o.Progress(StageWait, done, total) }
	}
	return halt.AwaitBridge(ctx, w.o.DB, w.conn, source.Moment{Snapshot: w.snapshot.XIDs, LSN: w.lsn}, wait)
}

// snapshots extracts the Postgres snapshots from past checkpoints. It keeps only those of this cluster and timeline, because a promotion
// may reuse transaction IDs. If the IDs ever moved backwards, as after a restore, it keeps only the snapshots from that point on.
func snapshots(entries []checkpoint.Entry, server replication.Server) (history []snapshot) {
	last := event.LSN(0)
	for _, e := range entries {
		xmin, xmax, ok := table.SnapshotLimits(e.Snapshot)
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
