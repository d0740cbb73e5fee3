package reconcile

import (
	"context"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/compaction"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// recorded is what walferry has recorded about the rows, apart from the totals. It is read after the wait for the
// bridge.
type recorded struct {
	// values are the values in the store. There are none without a store.
	values state.Values

	// history has the snapshots of past checkpoints, oldest first. They help to tell missing records from expired ones.
	history []snapshot

	// evidence is that of the frame.
	evidence *delivery.Evidence

	// lastValues tells whether a compacted topic has, or had, a later event of a row's key.
	lastValues *compaction.LastValues

	// bridgePassed says that the bridge itself has passed all rows of the snapshot. It is false if Source.Verify has
	// failed, as after a gap.
	bridgePassed bool

	// polled says that the tables are polled, or were polled before a switch to the WAL.
	polled bool
}

func (o *Options) readRecorded(ctx context.Context, frame *opening) (_ *recorded, err error) {
	// A failure is not fatal, because rows can be compared despite a gap, and without checkpoints.
	_, values, unverified := o.DB.Source().Verify(ctx, frame.Conn)
	passed := ""
	switch {
	case unverified == nil:
		passed = frame.Snapshot.XIDs
	case o.DB.Store != nil:
		if values, err = o.DB.Store.Read(ctx); err != nil {
			return nil, err
		}
	}
	history := snapshots(checkpoint.Index(values, o.DB.CheckpointKey()), frame.Server)
	proof, err := o.DB.Source().ProofAfter(ctx, values, passed)
	if err != nil {
		return nil, err
	}
	if err := frame.OpenEvidence(ctx, proof); err != nil {
		return nil, err
	}
	evidence := frame.Evidence
	if o.fullRepair() {
		resend.WarnOfIgnored(ctx, evidence, o.Say)
	}
	return &recorded{
		values:       values,
		history:      history,
		evidence:     evidence,
		lastValues:   &compaction.LastValues{DB: o.DB, Evidence: evidence},
		bridgePassed: unverified == nil,
		polled:       proof.Polled,
	}, nil
}

// snapshots extracts the Postgres snapshots from past checkpoints. It keeps only those of this cluster and timeline,
// because a promotion may reuse transaction IDs. If the IDs ever moved backwards, as after a restore, it keeps only the
// snapshots from that point on.
func snapshots(entries []checkpoint.Entry, server replication.Server) (history []snapshot) {
	last := event.LSN(0)
	for _, e := range entries {
		xmin, xmax, ok := table.SnapshotLimits(e.Snapshot)
		if e.SystemID != server.SystemID || e.Timeline != server.Timeline || !ok {
			continue
		}
		if len(history) > 0 {
			previous := history[len(history)-1]
			wentBack := xmax < previous.xmax || xmin < previous.xmin || e.Pos < last
			if wentBack {
				history = nil
			}
		}
		history = append(history, snapshot{xmin: xmin, xmax: xmax})
		last = e.Pos
	}
	return history
}
