// Package recovery publishes rows of the outbox tables that a lost slot has not
// sent, and creates a new slot: `walferry recover`. For a database that never
// had a slot it publishes all rows: `walferry init --backfill`.
//
// A new slot has a start LSN and an exported snapshot. Transactions visible in
// the snapshot committed before that LSN; all others commit after it. So
// recovery publishes the visible rows that the topics lack, and the new slot
// streams everything later.
//
// Start reading at recovery.run. It inspects the server (inspect.go), and plans
// which rows are candidates, that is, may not have been published (plan.go). It
// looks for their records (find.go), leaves to an intact slot the rows that the
// slot still has (pending.go), publishes the rest (sender.go), and writes the
// checkpoint (finish.go). After a move to another cluster, the audit's totals
// choose the candidates (move.go).
package recovery

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
)

// Options say what is recovered, and how.
type Options struct {
	DB database.DB
	// From, if set, names a saved checkpoint to recover from. Missing rows
	// after it are published even if the slot matches the current checkpoint,
	// as it does after a gap was accepted.
	From string
	// Where, if set, is an SQL condition. A backfill publishes only the rows
	// that meet it, and records the others as left out.
	Where string
	// Bounded makes it an ErrUnbounded if there are rows, and the checkpoint
	// does not tell which of them were published.
	Bounded bool
	// Found, if not nil, is called with the result of the comparison, before
	// any row is published.
	Found func(Forecast)
	// AckTimeout is how long the broker may acknowledge no row; 0 means
	// publish.Timeout.
	AckTimeout time.Duration
	// Instance is the ID of this process among the instances, or "" in a
	// command.
	Instance string
	// Recovered, if not nil, is called after each recovery that has succeeded.
	Recovered func()
	// DryRun only reports what would be done.
	DryRun bool
	// Say is called with each line of text for the user.
	Say func(string)
	// Note, if not nil, takes the place of Say for changes and caveats, which
	// can wait until the result is known.
	Note func(string)
	// NoteDetail, if not nil, takes the place of Note for lines that only
	// explain how the recovery works.
	NoteDetail func(string)
	// Announced says that the caller tells the user why a recovery is needed,
	// and of Losses.Caveats and Duplicates.
	Announced bool
	// Progress, if not nil, is called about once per row with the progress of
	// the current recovery stage.
	Progress func(stage string, done, total int64)
	// Sent, if not nil, is called for each published row once the broker has
	// acknowledged it. The calls come from another goroutine, one at a time. If
	// Sent returns an error, the recovery stops.
	Sent func(Sent) error
}

// Sent says where an outbox row is that the recovery has published.
type Sent = broker.Receipt

// Report summarizes what a recovery or backfill found and published.
type Report struct {
	Candidates int64            // rows that may not have been published
	Missing    int64            // rows that were not found in their topic, and that no slot will send
	Sent       int64            // rows that were published
	Lost       int64            // rows that `walferry dlq skip` could not publish
	Topics     map[string]int64 // published rows by topic
	First      Sent             // the first and the last published row, if Sent > 0
	Last       Sent
	Start      event.LSN // the LSN at which streaming resumes after the recovery
}

// Run recovers the lost slot of o.Database. If it is killed, run it again. Its
// errors are *bridge.Error.
func Run(ctx context.Context, o Options) (*Report, error) {
	r := newRecovery(&request{Options: o})
	report, err := r.run(ctx)
	if backlog, ok := errors.AsType[*backlogError](err); ok {
		report, err = r.drainSlot(ctx, backlog)
	}
	return report, bridge.Explain(o.DB.Database.Name, err)
}

// Backfill publishes all rows of the outbox tables that no topic has, and
// creates the slot, which must not exist. Its errors are *bridge.Error.
func Backfill(ctx context.Context, o Options) (*Report, error) {
	report, err := newRecovery(&request{Options: o, backfill: true}).run(ctx)
	return report, bridge.Explain(o.DB.Database.Name, err)
}

// recovery runs the steps of a request. Each kind of step has a type and a file
// of its own.
type recovery struct {
	*request
	inspector inspector
	planner   planner
	announcer announcer
	sender    sender
	finisher  finisher
}

func newRecovery(r *request) *recovery {
	return &recovery{
		request:   r,
		inspector: inspector{r},
		planner:   planner{r},
		announcer: announcer{r},
		sender:    sender{r, backfiller{r}},
		finisher:  finisher{r},
	}
}

// run runs the steps of a recovery. It can be killed at any point and run
// again, because:
//
//   - Until the checkpoint is written, the only change is that rows are
//     published. The next run selects at least the same rows, and finds the
//     published ones in the topics.
//   - The new checkpoint is at the new slot's start LSN. All earlier rows are
//     published by then, so the checkpoint is valid even without a slot. The
//     next run selects rows by the checkpoint's snapshot, and so misses no row
//     that commits later.
//   - The permanent slot is created last. Next to an older checkpoint, it would
//     look as if another process had advanced it.
//   - Until then a temporary slot retains the WAL. Postgres drops that slot
//     when its connection ends.
//   - In a move, the slot comes before the checkpoint. No bridge starts beside
//     the checkpoint of another cluster, and the next run keeps the slot. In the
//     other order, it would no longer see a move, and publish all rows.
//
// No bridge publishes during a recovery: on this server it cannot stream
// without a slot, and one on another server is awaited. Earlier checkpoint
// writers are fenced before the topics are read, which also aborts their open
// Kafka transactions.
func (r *recovery) run(ctx context.Context) (*Report, error) {
	if r.DB.Store == nil {
		return nil, state.ErrNone
	}
	pg, err := r.inspector.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer pg.close(ctx)
	if err := AwaitNoOtherLeader(ctx, r.Options, pg.conn); err != nil {
		return nil, err
	}
	d, err := r.inspector.inspect(ctx, pg)
	if err != nil {
		return nil, err
	}
	defer d.creator.Close(ctx)

	p, err := r.planner.plan(d)
	if err != nil {
		return nil, err
	}
	if p.keepsSlot() {
		err = r.planner.checkKeptSlot(ctx, p)
	} else {
		err = CheckFreeSlots(ctx, pg.conn, r.DB.Database.Slot)
	}
	if err != nil {
		return nil, err
	}
	losses, err := r.announcer.losses(ctx, d, p)
	if err != nil {
		return nil, err
	}
	if err := r.announcer.announce(ctx, d, p, losses); err != nil {
		return nil, err
	}

	var store checkpoint.Store
	if !r.DryRun {
		if store, err = r.fence(ctx, pg.server.SystemID, p.stored); err != nil {
			return nil, err
		}
		defer store.Close()
		if err := wal.RecordLostWAL(ctx, r.DB, store, d.state); err != nil {
			return nil, err
		}
	}
	if p.slotHasTheRest, err = r.planner.awaitOlderTransactions(ctx, pg.conn, p); err != nil {
		return nil, err
	}
	snapshot, err := r.openSnapshot(ctx, d.creator, p)
	if err != nil {
		return nil, err
	}
	defer snapshot.Close(ctx)
	p = r.planner.widenIfAhead(p, snapshot)
	p.slotStart = d.creator.Start
	if err := r.planner.checkFormer(ctx, pg, p, snapshot); err != nil {
		return nil, err
	}
	out, err := r.sender.publishMissing(ctx, pg, p, snapshot)
	if errors.Is(err, errDrainFirst) {
		return nil, &backlogError{until: d.slot.ServerLSN, stored: p.stored, gap: p.gap}
	}
	if err != nil {
		return nil, err
	}
	if r.DryRun {
		if err := r.checkWrites(ctx, pg, out.writes); err != nil {
			return nil, err
		}
		return &out.report, nil
	}

	slotComesFirst := p.move != nil
	if slotComesFirst && !p.keepsSlot() {
		if err := r.finisher.persistSlot(ctx, d); err != nil {
			return nil, err
		}
	}
	if out.report.Start, err = r.finisher.writeCheckpoint(ctx, store, d, p, snapshot, out); err != nil {
		return nil, err
	}
	snapshot.Close(ctx)
	// This is said at once, because the next run would no longer know where the
	// gap began.
	r.announcer.adviseReplay(losses, out.report.Start)
	if !slotComesFirst && !p.keepsSlot() {
		if err := r.finisher.persistSlot(ctx, d); err != nil {
			return nil, err
		}
	}
	// A halted bridge continues once its note is gone, so the slot must exist
	// by then.
	if err := halt.DeletePassed(ctx, r.DB, store.Values(), pg.server.SystemID, out.report.Start); err != nil {
		r.notef("warning: the note of a halt is outdated, but stays, so restart a halted walferry: %v", err)
	}
	r.finisher.restoreRetention(ctx, d)
	if r.Recovered != nil {
		r.Recovered()
	}
	return &out.report, nil
}

// fence fences all other writers of the checkpoint. This also aborts a
// transaction that an exactly-once bridge has left open. It fails if the
// checkpoint is no longer the value that the plan was made for.
func (r *recovery) fence(ctx context.Context, systemID string, planned []byte) (checkpoint.Store, error) {
	store, err := r.DB.Store.Acquire(ctx, systemID)
	if err != nil {
		return nil, err
	}
	if !bytes.Equal(store.Values()[r.DB.CheckpointKey()], planned) {
		store.Close()
		return nil, hint.Errorf("stop the other walferry and try again",
			"another walferry has written a checkpoint of slot %q meanwhile", r.DB.Database.Slot)
	}
	return store, nil
}

// openSnapshot creates a temporary slot and opens its exported snapshot. In a
// dry run, or if the existing slot is kept, it opens an ordinary snapshot.
func (r *recovery) openSnapshot(ctx context.Context, creator *replication.SlotCreator, p plan) (*table.Snapshot, error) {
	if !p.keepsSlot() && !r.DryRun {
		say := r.Say
		if r.isFirst(p) && r.DB.Detail != nil {
			say = r.DB.Detail
		}
		say("creating a slot, which waits for all transactions that are open now")
		if err := creator.Create(ctx); err != nil {
			return nil, err
		}
		r.detailf("a new slot starts at %s, and sends everything after that", creator.Start)
	}
	cfg, err := r.DB.PG.Target(ctx)
	if err != nil {
		return nil, err
	}
	return table.Open(ctx, cfg, creator.Snapshot)
}

// checkWrites fails if the recovery would lack a permission.
func (r *recovery) checkWrites(ctx context.Context, pg *primary, writes commands.Writes) error {
	writes.SystemID = pg.server.SystemID
	return writes.Check(ctx, r.DB, r.note)
}

// errDrainFirst ends a recovery before it has published anything. Rows are missing, and the slot may have older events
// of their keys, which the recovery cannot publish before them.
var errDrainFirst = errors.New("the slot must be drained first")

// backlogError is errDrainFirst, with what drainSlot needs to know after the first attempt has released its lock.
type backlogError struct {
	// until is the end of the WAL when the slot was inspected.
	until event.LSN

	// stored and gap come from the plan of the first attempt.
	stored []byte
	gap    bool
}

func (*backlogError) Error() string { return errDrainFirst.Error() }

// drainSlot lets a bridge publish what the slot has, and then recovers the gap that this bridge has accepted. In the
// other order, the slot's events would pass as the newest of their keys.
func (r *recovery) drainSlot(ctx context.Context, backlog *backlogError) (*Report, error) {
	current, err := checkpoint.Parse(backlog.stored)
	if err != nil {
		return nil, err
	}
	o := r.Options
	o.From = cmp.Or(o.From, current.GapName())
	r.tell("the events that the slot still has may be older, so they are published first. If this command does not finish, "+
		"continue with `walferry recover --from %s`", o.From)
	if ended := drain(ctx, o, backlog.until, false); ended != nil {
		return nil, ended.Err
	}
	err = o.DB.PG.With(ctx, func(conn *pgx.Conn) error {
		waiting, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		replication.AwaitFree(waiting, conn, o.DB.Database.Slot)
		return nil
	})
	if err != nil {
		return nil, err
	}
	report, err := newRecovery(&request{Options: o, drained: true}).run(ctx)
	if err == nil && backlog.gap {
		err = ForgetGap(ctx, o, current.GapName())
	}
	return report, err
}

// drain runs a bridge that accepts a gap, and publishes what the slot has up to an LSN. It returns why the bridge has
// ended early, or nil.
func drain(ctx context.Context, o Options, until event.LSN, adopt bool) *bridge.Error {
	o.DB.IgnoresPause = true
	draining := bridge.Options{Settings: o.DB.Settings, Until: until}
	draining.AcceptGap = true
	draining.AdoptSlot = adopt
	ended, _ := errors.AsType[*bridge.Error](bridge.New(wiring.ProcessOf(o.DB), draining).Run(ctx))
	return ended
}

// Skip implements `walferry dlq skip`: it makes the bridge skip the rest of a transaction, starting at a change that
// Postgres cannot send. First it publishes the transaction's rows that are still in the outbox tables but missing from
// their topics. If it is killed, run it again. Its errors are *bridge.Error.
func Skip(ctx context.Context, o Options, at event.Position) (*Report, error) {
	r := newRecovery(&request{Options: o})
	var (
		report Report
		pg     *primary // its lock must last until SkipTransaction has written the checkpoint
	)
	defer func() {
		if pg != nil {
			pg.close(ctx)
		}
	}()
	rescue := func(ctx context.Context, t decode.Transaction) (err error) {
		if pg, err = r.inspector.connect(ctx); err != nil {
			return err
		}
		report, err = r.publishTransaction(ctx, pg, t)
		return err
	}
	err := bridge.SkipTransaction(ctx, wiring.ProcessOf(o.DB), o.DB.Settings, at, rescue)
	return &report, bridge.Explain(o.DB.Database.Name, err)
}

// publishTransaction publishes the outbox rows of Postgres transaction t that are missing from their topics.
func (r *recovery) publishTransaction(ctx context.Context, pg *primary, t decode.Transaction) (Report, error) {
	snapshot, err := table.Open(ctx, pg.config, "")
	if err != nil {
		return Report{}, err
	}
	defer snapshot.Close(ctx)
	p := plan{
		transaction: &table.Transaction{XID: t.XID, Committed: t.Committed},
		bound:       bound{from: r.byCommit(t.Committed.Add(-commands.ClockSkew))},
	}
	r.tell("transaction %d, committed %s, is skipped from event %s on", t.XID, t.Committed.UTC().Format(time.RFC3339), t.Next)
	out, err := r.sender.publishMissing(ctx, pg, p, snapshot)
	if err != nil {
		return out.report, err
	}
	r.note("lost: logical messages that it wrote after that, and rows that were deleted since")
	if !snapshot.CommitTimes {
		r.note("without track_commit_timestamp, rows that it wrote after a SAVEPOINT cannot be found. Once walferry has caught up, `walferry repair` publishes them")
	}
	return out.report, nil
}
