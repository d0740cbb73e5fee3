package replay

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/commands/pause"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// A replay in place leaves each key with its newest event if it ends where the bridge stands, and
// the bridge publishes nothing meanwhile. So the replay stores a pause, and reads its end only once
// nobody holds the source. It lifts the pause when all events are acknowledged, and the checkpoint
// shows that the bridge has stood still.
//
// A replay lifts only a pause that it has stored, or that it has taken over from a replay whose
// events it sends too. It works under any other pause, and leaves that as it is.

// effectTimeout limits the wait for the bridge to stop, as the default of `walferry pause` does.
const effectTimeout = time.Minute

// pausing is the pause of one entry, from the view of a replay.
type pausing struct {
	db  database.DB
	own state.PausingReplay
	// sends has the events that this command sends. If it resumes a replay, those are only the rest.
	sends state.Extent
	say   func(string)

	// found is the pause from before this replay, or nil.
	found *state.Pause
	// held is the pause under which this replay works. It is nil before begin, and after its end.
	held *state.Pause
	// stopped is the checkpoint at which the bridge has stopped. It is nil with polling.
	stopped *checkpoint.Checkpoint
	// published is true once a record of this replay may have reached the broker, or once the replay
	// has inherited the work of another.
	published bool

	lock     *pgx.Conn
	endWatch func()
}

// begin pauses the bridge, and waits until it has stopped. fail is called if the pause is lifted.
// Call close afterwards, also after an error.
func (p *pausing) begin(ctx context.Context, fail func(error)) (err error) {
	// The lock shows that the replay which has left a pause is gone. It also keeps repairs away,
	// whose rows would arrive among those of this replay.
	if p.lock, err = commands.LockApart(ctx, p.db); err != nil {
		return err
	}
	if p.found, err = pause.Read(ctx, p.db); err != nil {
		return err
	}

	p.held = p.found
	if p.found == nil || p.completes(p.found) {
		p.held = &state.Pause{Since: time.Now().UTC().Truncate(time.Second), Reason: "replay " + p.own.ID, Replay: &p.own}
		if p.found != nil {
			p.held.Since = p.found.Since
		}
		if err := pause.Put(ctx, p.db, p.held); err != nil {
			return err
		}
	}

	limited, cancel := context.WithTimeout(ctx, effectTimeout)
	defer cancel()
	if holder, err := pause.AwaitFree(limited, p.db); err != nil {
		return notInEffect(holder, err)
	}
	if p.stopped, _, err = p.db.ReadCheckpoints(ctx); err != nil {
		return err
	}

	p.announce()
	p.endWatch = wait.Background(ctx, fail, p.watch)
	return nil
}

// notInEffect explains why the wait for a pause has failed. holder is "" if Postgres has not told.
func notInEffect(holder string, err error) error {
	if holder == "" {
		return err
	}
	return hint.Errorf("it may wait for the broker, or hang: `walferry status` says what it does",
		"the pause has not taken effect: %s still holds the source of the events", holder)
}

// completes reports whether this replay finishes the work of the replay that has stored a pause.
func (p *pausing) completes(other *state.Pause) bool {
	return other.Replay != nil && (other.Replay.ID == p.own.ID || p.sends.Covers(other.Replay.Extent))
}

// owns reports whether a pause, which may be nil, is that of this replay.
func (p *pausing) owns(stored *state.Pause) bool {
	return stored != nil && stored.Replay != nil && stored.Replay.ID == p.own.ID
}

// tookOver reports whether this replay has made the pause of another replay its own.
func (p *pausing) tookOver() bool { return p.owns(p.held) && p.found != nil && !p.owns(p.found) }

func (p *pausing) announce() {
	switch {
	case !p.owns(p.held):
		p.say("walferry is already " + p.held.String())
	case p.tookOver():
		p.say("took over the pause of replay " + p.found.Replay.ID)
	default:
		p.say("paused until the replay is complete")
	}
}

// errLifted is the error of a replay beside which the bridge may have published.
var errLifted = &hint.Error{Reason: "the pause was lifted during the replay, so keys can end with old values"}

// lasts reports whether the pause among values is the one that the replay has begun with.
func (p *pausing) lasts(values state.Values) bool {
	stored := state.PauseOf(values, p.db.CheckpointKey())
	return stored != nil && stored.Since.Equal(p.held.Since)
}

// watch fails as soon as the pause is lifted. It outlasts an outage of the store, after which lift
// finds out what has happened.
func (p *pausing) watch(ctx context.Context) error {
	for ; ctx.Err() == nil; wait.For(ctx, time.Second) {
		if p.db.Store.Await(ctx, func(values state.Values) bool { return !p.lasts(values) }) == nil {
			return errLifted
		}
	}
	return nil
}

// lift ends the pause if it is this replay's. Call it when all events are acknowledged. It fails if
// the bridge may have published meanwhile.
func (p *pausing) lift(ctx context.Context) error {
	p.endWatch()
	now, values, err := p.db.ReadCheckpoints(ctx)
	if err != nil {
		return err
	}

	// A leader that has lost its slot may store a last checkpoint after the pause seemed to hold.
	hasMoved := now != nil && p.stopped != nil && (now.Last.LSN != p.stopped.Last.LSN || now.OpenIndex != p.stopped.OpenIndex)
	switch {
	case !p.lasts(values):
		return errLifted
	case hasMoved:
		return &hint.Error{Reason: "the checkpoint has moved during the pause, so keys can end with old values"}
	}

	stored := state.PauseOf(values, p.db.CheckpointKey())
	if !p.owns(stored) {
		p.held = nil
		p.say("walferry stays paused, because the pause is not that of this replay: " + stored.Hint())
		return nil
	}
	if err := pause.Put(ctx, p.db, nil); err != nil {
		return err
	}
	p.held = nil
	p.awaitBridge(ctx)
	p.say("resumed")
	return nil
}

// bridgeTimeout limits the wait for an instance to continue after the pause.
const bridgeTimeout = 5 * time.Second

// awaitBridge gives a running instance time to take the source again. Otherwise the next entry would
// be paused too, and `walferry status` would advise starting walferry.
func (p *pausing) awaitBridge(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, bridgeTimeout)
	defer cancel()

	_, instances, _ := instance.Read(ctx, p.db) // the pause has ended either way
	canContinue := func(i instance.Instance) bool { return !i.Status.State.Halted() }
	if instances.Live().Find(canContinue) != nil {
		pause.AwaitBridge(ctx, p.db, source.Hold{})
	}
}

// close releases the lock. If the replay has failed before its first record, close first puts back
// what begin has found. It returns the pause that a failed replay leaves, or nil.
func (p *pausing) close(ctx context.Context) (left *state.Pause) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), finishTimeout)
	defer cancel()
	if p.endWatch != nil {
		p.endWatch()
	}
	if p.lock != nil {
		defer pg.Disconnect(ctx, p.lock)
	}
	if p.held == nil {
		return nil
	}

	stored, err := p.db.ReadPause(ctx)
	switch {
	case err != nil:
		return p.held
	case p.published || !p.owns(stored):
		return stored
	case pause.Put(ctx, p.db, p.found) != nil:
		return stored
	case p.found == nil:
		p.say("resumed, because nothing was replayed")
	}
	return p.found
}

// pauses reports whether the replay pauses the bridge now. A dry run or a check does not.
func (r *run) pauses() bool { return r.Pause && !r.DryRun && !r.checking }

// preparePause makes the replay know its pause, before it chooses its range.
//
// After a kill, the same --since means a later time. The replay then keeps the earlier start, or a
// key whose events all lie between the two would keep the old value that was sent last.
func (r *run) preparePause(values state.Values) error {
	extent, err := r.extent(values)
	if err != nil {
		return err
	}

	if found := state.PauseOf(values, r.DB.CheckpointKey()); found != nil && found.Replay != nil {
		earlier := found.Replay.Extent
		isSameCommand := extent.AgoSeconds != 0 && extent.AgoSeconds == earlier.AgoSeconds && extent.Selection == earlier.Selection
		if isSameCommand || found.Replay.ID == r.report.ID {
			extent = earlier
		}
		if isSameCommand {
			r.Request.FromTime = earlier.Since
		}
	}

	own := state.PausingReplay{ID: r.report.ID, Arguments: r.completion(), Extent: extent}
	r.pausing = &pausing{db: r.DB, own: own, sends: extent, say: r.Say}
	if r.resumed != nil {
		r.pausing.sends = state.Extent{From: r.resumed.Reached, Selection: extent.Selection}
	}
	return nil
}

// inherit deletes the state of the replay whose pause this one has taken over, so that only one of
// the two is offered. From here on, a failure leaves the pause with this replay.
func (r *run) inherit(ctx context.Context) error {
	if !r.pauses() || !r.pausing.tookOver() {
		return nil
	}
	r.pausing.published = true

	earlier := r.pausing.found.Replay
	if r.Rows && slices.Contains(earlier.Arguments, "--resume") {
		r.warn("a key keeps the old value that replay " + earlier.ID + " has sent if its newest event has no row")
	}
	return putState(ctx, r.DB, earlier.ID, nil)
}

// completion returns the arguments of the command that does the rest of the replay, if it is
// interrupted in this entry.
func (r *run) completion() []string {
	if !r.Rows || r.whole.stored {
		return state.ResumeArguments(r.report.ID, r.whole.several)
	}

	words := r.arguments()
	if r.whole.several {
		for _, name := range r.whole.remaining {
			words = append(words, "--database", name)
		}
	}
	return words
}

// extent returns the events that the request asks for.
func (r *run) extent(values state.Values) (state.Extent, error) {
	q := r.Request
	extent := state.Extent{From: q.FromLSN, Since: q.FromTime, AgoSeconds: int64(q.Ago.Seconds()), Selection: r.Selection.hash()}
	if q.FromName == "" {
		return extent, nil
	}

	saved, err := savedIn(values, r.DB.CheckpointKey(), q.FromName)
	if err != nil {
		return extent, err
	}
	extent.From = saved.Pos
	extent.Since = timeOf(saved)
	return extent, nil
}

// hash returns state.Extent.Selection for s, which may be nil.
func (s *Selection) hash() string {
	if s == nil {
		return ""
	}
	encoded, _ := json.Marshal(s) // marshaling strings cannot fail
	return state.Hash(encoded)
}

// checkOrder fails if the rows of a table cannot be read in the order of their events. The replay
// would then itself leave an old value last.
func (r *run) checkOrder(ctx context.Context, snapshot *table.Snapshot, q table.Query) error {
	order := snapshot.Order(q)
	if !r.Pause || order == table.ByColumn {
		return nil
	}

	name := q.Table.Schema + "." + q.Table.Name
	updated, err := commands.Updated(ctx, snapshot, []table.Query{q})
	switch {
	case err != nil:
		return err
	case updated[name]:
		return hint.Errorf("set outbox.order_column to a column that has the order of the events. Or replay from the WAL, or without --pause",
			"the newest event of a key is not known: %s has no order column, and an updated row sorts as a new one", name)
	case order == table.ByXID:
		r.warn("a key can end with an old value if its events were written by concurrent transactions, because " + name + " has no order column")
	}
	return nil
}

// endPause is the last step of a replay whose events are all acknowledged.
func (r *run) endPause(ctx context.Context) error {
	if !r.pauses() {
		return nil
	}
	r.closeOutput() // only one process can write to a file

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), finishTimeout)
	defer cancel()
	if err := r.pausing.lift(ctx); err != nil {
		return err
	}
	return r.forgetCovered(ctx)
}

// forgetCovered deletes the interrupted replays with a pause whose work this one has done.
func (r *run) forgetCovered(ctx context.Context) error {
	values, err := r.DB.Store.Read(ctx)
	if err != nil {
		return err
	}

	var errs []error
	for _, s := range statesIn(values, r.DB.CheckpointKey()) {
		if s.Pause && s.ID != r.report.ID && r.pausing.sends.Covers(s.rest()) {
			errs = append(errs, putState(ctx, r.DB, s.ID, nil))
		}
	}
	return errors.Join(errs...)
}
