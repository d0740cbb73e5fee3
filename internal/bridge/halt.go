package bridge

import (
	"context"
	"errors"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/source/edit"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/internal/wiring"
)

// brokersRetry is how often a halted bridge retries an event that the brokers rejected, in case their configuration has changed,
// or whose note it could not store.
const brokersRetry = time.Minute

// inspectTimeout limits the look at a deployment whose bridge has stopped.
const inspectTimeout = 10 * time.Second

// halt notes an error that needs a person, and returns it with the advice of the verdict.
func (b *Bridge) halt(ctx context.Context, v classification, err error) *Error {
	facts, err := b.inspect(ctx, v, err)
	n := b.out.NoteOf(err)
	named := halt.Naming(n, err)
	facts.Reason = named.Error()
	if n != nil {
		b.addEvent(facts, n, v.wayOut)
	}
	if isAboutSlot := (v.class == Lost || v.class == Gap) && !b.options.Database.Polls(); isAboutSlot {
		facts.OtherLeader = b.options.OtherLeader(ctx)
	}
	verdict := guard.JudgeHalt(database.DeploymentOf(b.out.DB), facts)

	logged := classification{class: v.class, hint: facts.Hint} // the verdict may have the id of the event, which is user data
	switch {
	case n == nil:
		v.hint = verdict.Cure
		logged = v
	case b.out.DB.Store == nil: // no note outlives the process, so its last error must name the event
		v.hint = verdict.Cure
		unnamed := &guard.Event{Unsendable: facts.Event.Unsendable, Internal: facts.Event.Internal, Advice: facts.Event.Advice}
		withoutID := &guard.Halt{Hint: facts.Hint, Event: unnamed}
		logged.hint = guard.JudgeHalt(database.DeploymentOf(b.out.DB), withoutID).Cure
	}
	state, text := monitor.Failed, "stopped"
	switch v.class {
	case Lost, Gap:
		state = monitor.State(v.class)
	case Poison:
		text = "halted"
	}
	b.monitor.Update(func(r *monitor.Record) {
		logEnd(b.options.Log.Error(), logged, named, text)
		recordEnd(r, state, n, named)
		r.Hint = verdict.Cure
		r.Local.Halt = facts
		r.Local.ForeignFile = errors.Is(err, edit.ErrRefused)
	})
	b.keepHalt(err)
	b.failed.reset()
	return &Error{b.options.Database.Name, v.class, v.hint, err}
}

// addEvent adds the event of n to the facts of a halt. wayOut may be nil.
func (b *Bridge) addEvent(facts *guard.Halt, n *halt.PoisonNote, wayOut *hint.AroundWayOut) {
	var notDiverted string
	if n.NotDiverted != "" {
		notDiverted = n.NotDiverted + "; "
	}
	facts.Hint = notDiverted + facts.Hint
	facts.Event = halt.EventOf(b.out.DB, n)
	if wayOut != nil {
		facts.Event.Advice = &hint.AroundWayOut{Before: notDiverted + wayOut.Before, After: wayOut.After}
	}
}

// inspect finds out whether a command can end a halt, by the checks that `walferry status` and `walferry repair` make. It returns err, or the
// cause behind it.
func (b *Bridge) inspect(ctx context.Context, v classification, err error) (*guard.Halt, error) {
	missing := wiring.IsMissing(err)
	switch {
	case wal.IsOlderSlot(err) && b.out.DB.Store != nil:
		return &guard.Halt{Hint: v.hint, Damage: guard.Gap}, err
	case !missing && v.class != Lost && v.class != Gap:
		return &guard.Halt{Hint: v.hint}, err
	}
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	damage, failed := database.Inspect(ctx, b.out.DB)
	switch {
	case damage != nil && missing:
		return damage.Halt("", classify(damage.Cause).hint), err
	case damage != nil:
		return damage.Halt("", v.hint), err
	case missing && match.Of[*hint.Error](failed): // such as the slot of another database
		return &guard.Halt{Hint: classify(failed).hint}, failed
	case v.class == Lost: // that needs no answer
		return &guard.Halt{Hint: v.hint, Damage: guard.Gap}, err
	}
	return &guard.Halt{Hint: v.hint}, err
}

// awaitDecision blocks after an unpublishable event has halted the bridge. It returns true once the operator has decided what to do, or the event
// is due for a retry. It returns false if ctx ends, if waiting is disabled, or if err is not about an event.
func (b *Bridge) awaitDecision(ctx context.Context, err error) bool {
	n := b.out.NoteOf(err)
	if n == nil || !b.options.AwaitDecisions || b.out.DB.Store == nil {
		return false
	}
	waiting, cancel, next := ctx, context.CancelFunc(func() {}), "after a decision with `walferry dlq`"
	refused := halt.CauseOf(n).Kind == route.Refused && !b.out.Blames(halt.CauseOf(n).At)
	if refused || !match.Of[*decode.ContractError](err) && !match.Of[*route.PoisonError](err) && !match.Of[*halt.TransactionError](err) {
		waiting, cancel = context.WithTimeout(ctx, brokersRetry)
		next = "within a minute after the brokers, or the schema registry, accept the event"
	} else if unsaved, ok := errors.AsType[*publish.UnsavedError](err); ok && unsaved.Store != nil {
		waiting, cancel = context.WithTimeout(ctx, brokersRetry)
		next = "within a minute after the store accepts the dead letter"
	} else if b.out.Unnoted { // nobody can decide without the note, and only the holder of the source may write it
		waiting, cancel = context.WithTimeout(ctx, brokersRetry)
	} else if halt.IsInternal(n) {
		waiting, cancel = context.WithTimeout(ctx, b.retryPause)
		next = "if Postgres sends the transaction at the next attempt, in " + b.retryPause.String()
	}
	defer cancel()
	waiting, end := b.untilCorrected(waiting, n)
	defer end()
	b.options.Log.Info().Str("position", n.Position).Msg("halted; the bridge continues without a restart " + next)
	noted := false // the first values may be older than the note
	isOver := func(values map[string][]byte) bool {
		b.endPassedHalt(values)
		wasNoted := noted
		noted = state.HaltKey.In(values, b.out.DB.CheckpointKey()) != nil
		deletedByRecovery := wasNoted && !noted
		return deletedByRecovery || b.out.Decided(values, n)
	}
	if b.out.AwaitNotes(waiting, isOver) {
		b.options.Log.Info().Str("position", n.Position).Msg("the event is decided or passed: the bridge continues")
	}
	return ctx.Err() == nil
}

// untilCorrected returns a context that also ends when somebody changes the event that n is about.
func (b *Bridge) untilCorrected(ctx context.Context, n *halt.PoisonNote) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if b.source.AwaitChange(ctx, halt.CauseOf(n).At) {
			b.options.Log.Info().Str("position", n.Position).Msg("the row has changed: the bridge continues")
			cancel()
		}
	}()
	return ctx, func() { cancel(); <-ended }
}
