package reconcile

import (
	"cmp"
	"context"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/compaction"
	"github.com/walferry/walferry/internal/ops/survey"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// recorded is what walferry has recorded about the rows, apart from the totals. It is read after the wait for the
// bridge.
type recorded struct {
	// values are the values in the store. There are none without a store.
	values state.Values

	// history has the snapshots of past checkpoints, oldest first. They help to tell missing records from expired ones.
	history []snapshot

	// streak is the proof by which evidence tells the state of a row, and which the settlement extends.
	streak   *delivery.Streak
	evidence *delivery.Evidence

	// lastValues tells whether a compacted topic has, or had, a later event of a row's key.
	lastValues *compaction.LastValues

	// expiredLetters is the result of state.Expired before the dead letters were read.
	expiredLetters int64

	// bridgePassed says that the bridge itself has passed all rows of the snapshot. It is false if Source.Verify has
	// failed, as after a gap.
	bridgePassed bool

	// polled says that the tables are polled, or were polled before a switch to the WAL.
	polled bool
}

func (o *Options) readRecorded(ctx context.Context, pg *postgres) (_ *recorded, err error) {
	// A failure is not fatal, because rows can be compared despite a gap, and without checkpoints.
	_, values, unverified := o.DB.Source().Verify(ctx, pg.conn)
	passed := ""
	switch {
	case unverified == nil:
		passed = pg.snapshot.XIDs
	case o.DB.Store != nil:
		if values, err = o.DB.Store.Read(ctx); err != nil {
			return nil, err
		}
	}
	history := snapshots(checkpoint.Index(values, o.DB.CheckpointKey()), pg.server)
	proof, err := o.DB.Source().ProofAfter(ctx, values, passed)
	if err = cmp.Or(err, proof.Err()); err != nil {
		return nil, err
	}
	streak := delivery.StreakOf(o.DB, proof)
	expired, err := state.Expired(ctx, o.DB.Letters)
	if err != nil {
		return nil, err
	}
	evidence, err := delivery.Open(ctx, o.DB, streak)
	if err != nil {
		return nil, err
	}
	if o.fullRepair() {
		survey.WarnOfIgnored(ctx, evidence, o.Say)
	}
	return &recorded{
		values:         values,
		history:        history,
		streak:         streak,
		evidence:       evidence,
		lastValues:     &compaction.LastValues{DB: o.DB, Evidence: evidence},
		expiredLetters: expired,
		bridgePassed:   unverified == nil,
		polled:         proof.Polled,
	}, nil
}

func (e *recorded) close() {
	e.lastValues.Close()
	e.evidence.Close()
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
