// Package recovery publishes rows of the outbox tables that a lost slot has not sent, and creates a new slot: `walferry recover`. For a
// database that never had a slot it publishes all rows: `walferry init --backfill`.
//
// A new slot has a start LSN and an exported snapshot. Transactions visible in the snapshot committed before that LSN; all others commit
// after it. So recovery publishes the visible rows that the topics lack, and the new slot streams everything later.
package recovery

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/proof/audit"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// Options say what is recovered, and how.
type Options struct {
	database.DB
	// From, if set, names a saved checkpoint to recover from. Missing rows after it are published even if the slot matches the current
	// checkpoint, as it does after a gap was accepted.
	From string
	// Where, if set, is an SQL condition. A backfill publishes only the rows that meet it, and records the others as left out.
	Where string
	// Bounded makes it an ErrUnbounded if there are rows, and the checkpoint does not tell which of them were published.
	Bounded bool
	// AckTimeout is how long the broker may acknowledge no row; 0 means publish.Timeout.
	AckTimeout time.Duration
	// DryRun only reports what would be done.
	DryRun bool
	// Say is called with each line of text for the user.
	Say func(string)
	// Note, if not nil, takes the place of Say for details and caveats, which can wait until the result is known.
	Note func(string)
	// Progress, if not nil, is called about once per row with the progress of the current recovery stage.
	Progress func(stage string, done, total int64)
	// Sent, if not nil, is called for each published row once all in-sync replicas have it. The calls come from another goroutine, one at
	// a time. If Sent returns an error, the recovery stops.
	Sent func(Sent) error
}

// Sent says where an outbox row is that the recovery has published.
type Sent = broker.Receipt

// Report summarizes what a recovery or backfill found and published.
type Report struct {
	Candidates int64            // rows that may not have been published
	Missing    int64            // rows that were not found in their topic, and that no slot will send
	Sent       int64            // rows that were published
	Lost       int64            // rows that `walferry dlq skip` could not publish from the skipped transaction
	Topics     map[string]int64 // published rows by topic
	First      Sent             // the first and the last published row, if Sent > 0
	Last       Sent
	Start      event.LSN // the LSN at which streaming resumes after the recovery
}

// Run recovers the lost slot of o.Database. If it is killed, run it again. Its errors are *bridge.Error.
func Run(ctx context.Context, o Options) (*Report, error) {
	r := &recovery{Options: o}
	report, err := r.run(ctx)
	if errors.Is(err, errDrainFirst) {
		report, err = r.drainSlot(ctx)
	}
	return report, bridge.Explain(o.Database.Name, err)
}

// Backfill publishes all rows of the outbox tables that no topic has, and creates the slot, which must not exist. Its errors are
// *bridge.Error.
func Backfill(ctx context.Context, o Options) (*Report, error) {
	report, err := (&recovery{Options: o, backfill: true}).run(ctx)
	return report, bridge.Explain(o.Database.Name, err)
}

// recovery holds the state of one call to Run, Backfill or Skip.
type recovery struct {
	Options
	backfill bool
	restart  bool // see Restart

	transaction *table.Transaction // if not nil, only the rows of this transaction are recovered
	primary     replication.Server
	conn        *pgx.Conn // holds the advisory lock that excludes other recoveries and repairs
	creator     *replication.SlotCreator
	slot        *replication.Slot // nil if the replication slot does not exist
	lost        bool              // the slot exists, but the server has invalidated it
	server      checkpoint.ServerState
	publication *replication.Publication

	value       []byte             // the current checkpoint as stored in Kafka; nil if there is none
	kept        *checkpoint.Resume // where streaming resumes if the existing slot is kept; nil if a new slot is created
	gap         bool               // the slot does not continue the current checkpoint
	unpublished bool               // the publication has left out rows, so the slot may still have events that are older than missing ones
	unmoved     bool               // the kept slot has all WAL since the checkpoint
	rewritten   bool               // some candidates may be older than the checkpoint
	doubted     bool               // see checkCovered
	drained     bool               // see drainSlot
	waiting     uint64             // the lowest transaction ID of the rows that are left to the kept slot; 0 if there are none
	twice       int64              // how many of the missing rows the kept slot may send again
	bound       bound
	entries     []checkpoint.Entry // the past checkpoints that belong to this server's timeline history
	reason      string             // why recovery is needed, shown to the user

	store       checkpoint.Store // nil for a dry run
	streak      *delivery.Streak // nil if a transaction is skipped
	book        *delivery.Book
	leftOutRows *delivery.LeftOutRows // nil without Where
	findings    *audit.Findings       // nil if the audit is off
	reader      broker.Reader         // nil if the broker cannot be read back
	topics      map[string]*topic
	snapshot    *table.Snapshot
	writes      ops.Writes
	report      Report
}

// run runs the steps of a recovery. It can be killed at any point and run again, because:
//
//   - Until the checkpoint is written, the only change is that rows are published. The next run selects at least the same rows,
//     and finds the published ones in the topics.
//   - The new checkpoint is at the new slot's start LSN. All earlier rows are published by then, so the checkpoint is valid even
//     without a slot. The next run selects rows by the checkpoint's snapshot, and so misses no row that commits later.
//   - The permanent slot is created last. Next to an older checkpoint, it would look as if another process had advanced it.
//   - Until then a temporary slot retains the WAL. Postgres drops that slot when its connection ends.
//
// No bridge publishes during a recovery, because it cannot stream without a slot. Earlier checkpoint writers are fenced before the topics
// are read, which also aborts their open Kafka transactions.
func (r *recovery) run(ctx context.Context) (*Report, error) {
	defer r.close(ctx)
	err := ops.Steps(ctx, r.inspect, r.plan, r.checkKeptSlot, r.announce, r.nameOpenTransactions, r.fence, r.openSnapshot, r.checkFormer, r.publishMissing)
	switch {
	case err != nil:
	case r.DryRun:
		err = r.checkWrites(ctx)
	default:
		err = ops.Steps(ctx, r.finish, r.restoreRetention)
	}
	if err != nil {
		return nil, err
	}
	return &r.report, nil
}

// checkWrites fails if the recovery would lack a permission.
func (r *recovery) checkWrites(ctx context.Context) error {
	r.writes.SystemID = r.server.SystemID
	return r.writes.Check(ctx, r.DB, r.note)
}

// publishMissing finds and publishes the outbox rows that are missing from their topics. A dry run only counts them.
func (r *recovery) publishMissing(ctx context.Context) error {
	if err := r.Resolve(ctx, r.conn); err != nil { // a table that was created just before the snapshot has rows that the new slot does not send
		return err
	}
	r.findings = database.NewFindings(r.DB)
	if err := ops.Steps(ctx, r.leaveOut, r.count); err != nil {
		return err
	}
	missing := spill.NewTable(placeBytes, placeBytes)
	defer missing.Close()
	if err := r.find(ctx, missing); err != nil {
		return err
	}
	left, err := r.leaveToSlot(ctx, missing)
	if err != nil || r.DryRun {
		left.Close()
		return err
	}
	defer left.Close()
	return r.publish(ctx, missing, left)
}

func (r *recovery) tell(format string, args ...any) { r.Say(plural.Sprintf(format, args...)) }

func (r *recovery) notef(format string, args ...any) { r.note(plural.Sprintf(format, args...)) }

func (r *recovery) note(line string) {
	if r.Note == nil {
		r.Say(line)
		return
	}
	r.Note(line)
}

func (r *recovery) progress(stage string, done, total int64) {
	if r.Progress != nil {
		r.Progress(stage, done, total)
	}
}

func (r *recovery) close(ctx context.Context) {
	if r.snapshot != nil {
		r.snapshot.Close(ctx)
	}
	if r.book != nil {
		r.book.Close()
	}
	if r.reader != nil {
		r.reader.Close()
	}
	if r.creator != nil {
		r.creator.Close(ctx)
	}
	if r.store != nil {
		r.store.Close()
	}
	if r.conn != nil {
		_ = r.conn.Close(context.WithoutCancel(ctx)) // safe to ignore: the connection has no open transaction
	}
}

// connect connects to Postgres and takes the advisory lock that excludes other recoveries and repairs of the slot.
func (r *recovery) connect(ctx context.Context) (cfg *pgx.ConnConfig, err error) {
	if cfg, err = r.ConnConfig(); err != nil {
		return nil, err
	}
	if r.conn, err = replication.ConnectSQL(ctx, cfg); err != nil {
		return nil, err
	}
	if r.primary, err = replication.ReadServer(ctx, r.conn); err != nil {
		return nil, err
	}
	return cfg, ops.Lock(ctx, r.conn, r.Database.Slot)
}

// inspect connects to Postgres, takes the recovery's advisory lock, and reads the state of the server, the publication and the slot.
func (r *recovery) inspect(ctx context.Context) error {
	if r.Store == nil {
		return state.ErrNone
	}
	cfg, err := r.connect(ctx)
	if err != nil {
		return err
	}
	if err := r.readSlot(ctx, r.primary.Database); err != nil { // first, because the slot may be that of another database
		return err
	}
	if err := r.Resolve(ctx, r.conn); err != nil {
		return err
	}
	_, published := r.Tables()
	if r.publication, err = replication.CheckPublication(ctx, r.conn, r.Database.Publication, published); err != nil {
		return r.explainMissing(err)
	}
	return r.inspectServer(ctx, cfg)
}

// inspectServer reads what the checkpoint is compared with.
func (r *recovery) inspectServer(ctx context.Context, cfg *pgx.ConnConfig) (err error) {
	server := r.primary
	if r.creator, err = replication.NewSlotCreator(ctx, cfg, server); err != nil {
		return err
	}
	r.creator.WithoutFailover = r.Database.SlotWithoutFailover
	r.server = checkpoint.ServerState{Slot: r.Database.Slot, SystemID: server.SystemID, Timelines: r.creator.Timelines, Membership: r.publication.Membership}
	if r.slot != nil {
		r.server.Start = r.slot.ConfirmedFlush
	}
	var end string
	if err := r.conn.QueryRow(ctx, `/* walferry:end */ select pg_current_wal_insert_lsn()::text`).Scan(&end); err != nil {
		return fmt.Errorf("read the end of WAL: %w", err)
	}
	r.server.WALEnd, err = event.ParseLSN(end)
	return err
}

// readSlot reads the slot. It fails if the slot is in use, or cannot be recovered.
func (r *recovery) readSlot(ctx context.Context, database string) (err error) {
	r.slot, err = replication.ReadSlot(ctx, r.conn, r.Database.Slot)
	if errors.Is(err, replication.ErrNoSlot) {
		return nil
	}
	if err != nil {
		return err
	}
	err = r.slot.Check(database)
	if r.slot.Active && !match.Of[*hint.Error](err) {
		return hint.Errorf("stop that process, and whatever restarts it",
			"slot %q is in use by %s", r.Database.Slot, r.slot.Holder)
	}
	if lost, ok := errors.AsType[*replication.SlotLostError](err); ok {
		r.lost, r.reason = true, lost.Error()
		return nil
	}
	return err
}
