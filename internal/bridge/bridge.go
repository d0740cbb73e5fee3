package bridge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/retryafter"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/publish/downstream"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink/kafka"
)

// Options configure a Bridge.
type Options struct {
	database.Settings
	Metrics *Metrics // if nil, the bridge uses a private registry that is never scraped
	// Compares makes the bridge compare its configuration with the deployment before it takes the source, or waits for it.
	// Any other bridge checks only its destination, once it leads.
	Compares bool
	// Recovers says that the bridge runs with --recover.
	Recovers bool
	// OtherLeader, if not nil, names another instance that says that it leads, or returns "".
	OtherLeader func(context.Context) string
	// AwaitDecisions makes Run wait for the operator's decision about an unpublishable event, instead of returning an error.
	AwaitDecisions bool
	// CountDeadLetters makes Run read the dead letters now and then, so that Status and the metrics say how many are open.
	CountDeadLetters bool
	// Until, if not 0, ends Run when everything up to this LSN is confirmed, by this bridge or by another instance.
	Until event.LSN
	// RetainEvery is how often the slot that retains WAL for replays is advanced; 0 means once a minute. Only tests set it.
	RetainEvery time.Duration
}

// Bridge publishes the events of one database.
type Bridge struct {
	options Options
	out     *downstream.Outlet
	source  downstream.Runner
	monitor *monitor.Monitor
	metrics *Metrics
	pause   pauseView
	// established says that the bridge has been a standby, or that it succeeds one that has worked.
	established bool
	failed      failedSessions
	// retryPause is how long a halt at an internal error of Postgres waits for its next session.
	retryPause time.Duration

	mustCompare bool // the configuration has yet to be compared with the deployment
}

// Error is the error that stopped a bridge.
type Error struct {
	Database string
	Class    Class
	Hint     string // what to do next, may be empty
	Err      error
}

func (e *Error) Error() string {
	if e.Hint == "" {
		return fmt.Sprintf("database %s: %v", e.Database, e.Err)
	}
	return fmt.Sprintf("database %s: %v (hint: %s)", e.Database, e.Err, e.Hint)
}

func (e *Error) Unwrap() error { return e.Err }

// Explain wraps err in an *Error with the error class and operator hint that a running bridge would report. It returns nil and an *Error as they are.
func Explain(database string, err error) error {
	if err == nil {
		return nil
	}
	if e, ok := err.(*Error); ok { //nolint:errorlint // an error that wraps it has more to say
		return e
	}
	v := classify(err)
	return &Error{database, v.class, v.hint, err}
}

// New returns a Bridge that is ready to Run.
func New(process wiring.Process, o Options) *Bridge {
	o.Use = pg.Loop
	return newBridge(process, o)
}

func newBridge(process wiring.Process, o Options) *Bridge {
	if o.OtherLeader == nil {
		o.OtherLeader = func(context.Context) string { return "" }
	}
	if o.Metrics == nil {
		o.Metrics = NewMetrics(prometheus.NewRegistry(), "", "")
	}
	status := monitor.Status{Database: o.Database.Name, Slot: o.Database.Slot, Polls: o.Database.Polls(), State: monitor.Starting, Since: time.Now()}
	o.Log = o.Log.With().Str("database", status.Database).Logger()
	if !status.Polls {
		o.Log = o.Log.With().Str("slot", status.Slot).Logger()
	}
	topics := kafka.NewTopics()
	db, whyUnacknowledged := process.OpenForBridge(o.Settings, topics)
	db = db.Remember(nil)

	m := &monitor.Monitor{Log: o.Log, Broker: o.Sink.Name(), WhyUnacknowledged: whyUnacknowledged}
	status.Local.Deployment = database.DeploymentOf(db)
	m.Update(func(r *monitor.Record) { r.Status = status })
	b := &Bridge{options: o, monitor: m, out: downstream.New(db, m, topics), mustCompare: o.Compares}
	b.out.Options = downstream.Options{Until: o.Until, RetainEvery: cmp.Or(o.RetainEvery, wal.RetainEvery)}
	b.out.Classify = classForOutlet
	b.out.Retries = func(err error) bool { return b.classify(err).class == Retry }
	b.out.IsProvisional = b.isProvisional
	b.out.Progressed = b.failed.reset
	b.out.CheckFile = b.checkFile
	b.out.OtherLeader = o.OtherLeader
	b.source = wiring.Runner(b.out)
	m.Watcher = flow.NewWatcher(db.Source().Target(), b.own, o.Log)
	m.Watcher.Compared = b.forgiveWhileIdle
	o.Metrics.add(b)
	return b
}

const (
	backoffFirst = 250 * time.Millisecond
	backoffLast  = 5 * time.Second
)

// Run runs replication sessions until ctx is done or the LSN in Options.Until is confirmed; then it drains and returns nil. It returns an *Error if
// retrying cannot help, or if ctx ends while it waits for the operator's decision about an unpublishable event.
func (b *Bridge) Run(ctx context.Context) error {
	b.out.DB.PG.CloseIdle() // those of a command that runs the bridge
	stop, reached := context.WithCancel(ctx)
	defer reached()
	b.out.Finish = reached
	b.out.DB.PG.Choice().Doubt() // an earlier run may have chosen
	defer wait.Background(stop, func(error) {}, b.countLetters, b.Guard)()
	var (
		drained event.Position // what was sent by the last session that ended in order
		halted  *Error         // the last halt
	)
	for backoff := backoffFirst; ; backoff = min(2*backoff, backoffLast) {
		began := time.Now()
		sessions := b.monitor.Record().Sessions
		confirmed, err := b.runSession(stop)
		hasLed := b.out.Leads.Swap(false)
		b.established = b.established || b.Status().State == monitor.OnStandby
		if stop.Err() != nil && (err == nil || errors.Is(err, context.Canceled)) {
			break
		}
		if err == nil { // the session has drained for a pause, for a retry of dead letters, or after a leg of a catch-up
			drained = b.source.Sent()
			continue
		}
		v := b.classify(err)
		if b.isProvisional(err) {
			b.countProvisional(hasLed)
			v = provisional
		}
		b.countFailure(v.class, sessions)
		if v.class != Retry && v.class != Standby {
			halted = b.halt(stop, v, err)
			if !b.awaitDecision(stop, err) {
				return halted
			}
			backoff = backoffFirst
			continue
		}
		if b.out.Experimenting() || confirmed || v.class == Standby || time.Since(began) > backoffLast {
			backoff = backoffFirst // the servers were reachable, so reset the backoff
		}
		if errors.Is(err, downstream.ErrSlowOpening) {
			backoff = backoffLast // a standby needs a moment to take over
		}
		pause := backoff/2 + rand.N(backoff) // jitter, so that bridges that failed together do not retry together
		if v == provisional {
			pause = betweenSessions
		}
		if stop.Err() == nil {
			b.sessionFailed(v, err)
			wait.For(stop, retryafter.Of(err)+pause)
		}
		if v.class == Retry {
			b.out.DB.PG.Choice().Doubt()
		}
		if stop.Err() != nil {
			if v.class == Retry && b.source.Sent() != drained { // duplicates are possible only if events were sent since
				b.options.Log.Warn().Err(err).Msg("stopped before draining; unconfirmed events will be sent again on the next start and may be duplicates")
			}
			break
		}
	}
	if _, stillHalted := b.monitor.KeptHalt(); stillHalted && halted != nil {
		return halted
	}
	b.monitor.Enter(monitor.Stopped)
	return nil
}

// countFailure counts a failed session in the metrics. before is the number of sessions that had streamed before it.
func (b *Bridge) countFailure(class Class, before int) {
	name := b.options.Database.Name
	if class != Standby { // waiting for another instance to release the slot is not a restart
		b.metrics.restarts.WithLabelValues(name, string(class)).Inc()
	}
	if b.monitor.Record().Sessions > before {
		b.metrics.broken.WithLabelValues(name, string(class)).Inc()
	}
}

// classify returns the class of the error that ended a session. If a password or certificate worked earlier and is now rejected, it is probably being
// rotated. That error is retryable, because the next attempt may read the new secret.
func (b *Bridge) classify(err error) classification {
	v := classify(err)
	waitsForSecret := b.out.Streamed || (b.established && b.options.Until == 0)
	rotated := waitsForSecret && badSecret(err)
	refusedForNow := v.class == Fatal && (rotated || b.refusedAsStandby(err))
	if refusedForNow || b.waitsOut(err) || b.awaitsNewPrimary(err) {
		v.class = Retry
	}
	return v
}

// refusedAsStandby reports whether Postgres has refused a connection or a right to a standby. That does not end the leader, whose stream
// is open, but a standby connects again and again.
func (b *Bridge) refusedAsStandby(err error) bool {
	if !b.established || b.options.Until != 0 {
		return false
	}
	refused := match.Of[*pgconn.ConnectError](err) || match.Of[*replication.RightsError](err)
	sawLeader := b.monitor.Record().Holder != "" // its own session clears that
	return refused && sawLeader
}

// waitsOut reports whether the bridge retries an error of Postgres, or a refused right on its state, that would be fatal at its start.
// Nothing else would restart it while the process serves other databases. A run with Options.Until must end, because somebody waits for it.
func (b *Bridge) waitsOut(err error) bool {
	mayEnd := lookUp(err).class == mayPass || wiring.IsStateDenied(err)
	return b.hasWorked() && b.options.Until == 0 && mayEnd
}

// hasWorked reports whether Postgres has ever accepted the configuration.
func (b *Bridge) hasWorked() bool { return b.out.Streamed || b.established }

// sessionFailed notes the error of a session that another one follows. An error that repeats is logged once a minute.
func (b *Bridge) sessionFailed(v classification, err error) {
	if v.class == Standby {
		return // another instance holds the slot, so no session ran; the source reports that
	}
	var refusal *flow.Refusal
	if isOld := b.awaitsNewPrimary(err); isOld || b.waitsOut(err) {
		refusal = &flow.Refusal{Reason: err.Error(), Hint: v.hint, ByBroker: wiring.IsStateDenied(err), ByOldPrimary: isOld}
	}
	n := b.out.NoteOf(err)
	err = halt.Naming(n, err)
	b.monitor.Update(func(r *monitor.Record) {
		if r.LastError != err.Error() || time.Since(r.Logged) >= time.Minute {
			logEnd(b.options.Log.Warn(), v, err, "session failed, trying again")
			r.Logged = time.Now()
		}
		recordEnd(r, monitor.Waiting, n, err)
		r.Hint = v.hint
		r.Local.Refusal = refusal
	})
}

func logEnd(line *zerolog.Event, v classification, err error, text string) {
	line.Err(err).Str("class", string(v.class))
	if v.hint != "" {
		line.Str("hint", v.hint)
	}
	line.Msg(text)
}

// recordEnd enters the state after a session that has ended with err. n is the note about its event, or nil.
func recordEnd(r *monitor.Record, state monitor.State, n *halt.PoisonNote, err error) {
	r.LastError = err.Error()
	r.LastErrorAt = time.Now()
	r.Enter(state)
	if n != nil && !n.Waiting.IsZero() {
		r.Oldest = n.Waiting.UnixMicro()
	}
}

const (
	// While letters are open, or the bridge makes new ones, they are looked at every countWhenBusy. Otherwise only a command can add any.
	countWhenBusy, countWhenIdle = 2 * time.Second, time.Minute
	// countPauseFactor is how many times as long as a count took the bridge waits before the next.
	countPauseFactor = 10
)

// countLetters keeps Status.Undelivered up to date until ctx ends, also while the bridge has halted.
func (b *Bridge) countLetters(ctx context.Context) error {
	if !b.options.CountDeadLetters || b.out.DB.Letters == nil {
		return nil
	}
	var (
		found   *monitor.Undelivered
		oldest  *[]state.Letter
		version string
		looked  time.Time
		changed = time.Now() // a new letter may take a while to be stored
	)
	for made := int64(0); ctx.Err() == nil; wait.Tick(ctx, countWhenBusy) {
		if n := monitor.Count(b.monitor.DeadLetters); n != made {
			made, changed = n, time.Now()
		}
		madeRecently := time.Since(changed) <= 5*countWhenBusy
		hasOpenLetters := found != nil && found.DeadLetters != 0
		idleCountIsDue := time.Since(looked) >= countWhenIdle
		if !madeRecently && !hasOpenLetters && !idleCountIsDue {
			continue
		}
		now, err := b.out.DB.Letters.Version(ctx)
		looked = time.Now()
		if err == nil && (found == nil || now != version) {
			var counts delivery.LetterCounts
			counts, err = delivery.Count(ctx, b.out.DB, nil)
			found, version = &monitor.Undelivered{DeadLetters: counts.Open, ParkedKeys: len(counts.Keys)}, now
			oldest = new(counts.Oldest)
		}
		if err != nil {
			found, oldest = nil, nil
			b.options.Log.Debug().Err(err).Msg("dead letters cannot be counted")
		}
		b.monitor.Update(func(r *monitor.Record) { r.Undelivered, r.Local.Letters = found, oldest })
		wait.For(ctx, min(countPauseFactor*time.Since(looked), 5*countWhenIdle))
	}
	return nil
}

// compareTimeout limits the comparison before a session.
const compareTimeout = 10 * time.Second

// runSession runs one session of the source, such as wal.Runner.Run, unless the configuration is refused or the database is paused. If a server does not answer, the session starts
// all the same, because it reports an outage better. It then repeats the comparison before it stores anything.
func (b *Bridge) runSession(stop context.Context) (confirmed bool, err error) {
	for {
		ctx, cancel := context.WithTimeout(stop, compareTimeout)
		refusal, err := b.compare(ctx)
		cancel()
		if refusal != nil {
			return false, refusal
		}
		if stop.Err() != nil || !match.Of[*state.StillReadingError](err) {
			return b.runUnlessPaused(stop, b.source.Run)
		}
		// A session would keep the source from an instance that has read the store already.
		b.options.Log.Warn().Err(err).Str("hint", "`walferry doctor` checks the settings of the topic").Msg("the start waits for the checkpoints")
	}
}

// checkFile is downstream.Outlet.CheckFile. It passes only over a missing right on a catalog, which earlier releases did not need.
func (b *Bridge) checkFile(ctx context.Context) error {
	refusal, err := b.compare(ctx)
	if err == nil {
		return refusal
	}
	if !match.SQLState(pgerrcode.InsufficientPrivilege)(err) {
		return err
	}
	b.options.Log.Warn().Err(err).Msg("an edit of the configuration that loses events would not be noticed")
	return nil
}

// compare returns why the configuration is refused, or logs the steps that it needs. It does nothing once the configuration is accepted.
func (b *Bridge) compare(ctx context.Context) (refusal, err error) {
	if !b.mustCompare || b.out.Streamed {
		return nil, nil
	}
	differences, err := database.Compare(ctx, b.out.DB)
	if err != nil {
		return nil, err
	}
	if refusal := differences.Err(b.out.AcceptsGap); refusal != nil {
		return refusal, nil
	}
	b.mustCompare = false
	for _, d := range differences.With(configchange.NeedsStep) {
		b.options.Log.Warn().Str("hint", d.Next).Msg(d.Reason)
	}
	return nil, nil
}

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
	verdict := flow.JudgeHalt(database.DeploymentOf(b.out.DB), facts)

	logged := classification{class: v.class, hint: facts.Hint} // the verdict may have the id of the event, which is user data
	switch {
	case n == nil:
		v.hint = verdict.Cure
		logged = v
	case b.out.DB.Store == nil: // no note outlives the process, so its last error must name the event
		v.hint = verdict.Cure
		unnamed := &flow.Event{Unsendable: facts.Event.Unsendable, Internal: facts.Event.Internal, Advice: facts.Event.Advice}
		withoutID := &flow.Halt{Hint: facts.Hint, Event: unnamed}
		logged.hint = flow.JudgeHalt(database.DeploymentOf(b.out.DB), withoutID).Cure
	}
	state, text := monitor.Failed, "stopped"
	switch {
	case v.class == Lost, v.class == Gap:
		state = monitor.State(v.class)
	case v.class == Poison, b.waitsAt(n):
		text = "halted"
	}
	b.monitor.Update(func(r *monitor.Record) {
		logEnd(b.options.Log.Error(), logged, named, text)
		recordEnd(r, state, n, named)
		r.Hint = verdict.Cure
		r.Local.Halt = facts
		r.Local.ForeignFile = errors.Is(err, configchange.ErrRefused)
	})
	b.keepHalt(err)
	b.failed.reset()
	return &Error{b.options.Database.Name, v.class, v.hint, err}
}

// addEvent adds the event of n to the facts of a halt. wayOut may be nil.
func (b *Bridge) addEvent(facts *flow.Halt, n *halt.PoisonNote, wayOut *hint.AroundWayOut) {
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
func (b *Bridge) inspect(ctx context.Context, v classification, err error) (*flow.Halt, error) {
	missing := wiring.IsMissing(err)
	switch {
	case wal.IsOlderSlot(err) && b.out.DB.Store != nil:
		return &flow.Halt{Hint: v.hint, Damage: flow.Gap}, err
	case !missing && v.class != Lost && v.class != Gap:
		return &flow.Halt{Hint: v.hint}, err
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
		return &flow.Halt{Hint: classify(failed).hint}, failed
	case v.class == Lost: // that needs no answer
		return &flow.Halt{Hint: v.hint, Damage: flow.Gap}, err
	}
	return &flow.Halt{Hint: v.hint, OtherCluster: replication.IsOtherCluster(err)}, err
}

// waitsAt reports whether the bridge keeps running after a halt with that note, which may be nil.
func (b *Bridge) waitsAt(n *halt.PoisonNote) bool {
	return n != nil && b.options.AwaitDecisions && b.out.DB.Store != nil
}

// awaitDecision blocks after an unpublishable event has halted the bridge. It returns true once the operator has decided what to do, or the event
// is due for a retry. It returns false if ctx ends, if waiting is disabled, or if err is not about an event.
func (b *Bridge) awaitDecision(ctx context.Context, err error) bool {
	n := b.out.NoteOf(err)
	if !b.waitsAt(n) {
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

// No list can say which errors of a server pass, because each provider has its own.
// So a bridge stops or halts for such an error only when it has lasted for several sessions.
const (
	sessionsUntilLasting = 3
	betweenSessions      = 5 * time.Second
)

// provisional is the classification of an error that has not lasted yet.
// The advice of its rule is left out, because some of that gives up events.
var provisional = classification{
	class: Retry,
	hint:  fmt.Sprintf("the error may pass: walferry gives up only after %d sessions have failed without progress", sessionsUntilLasting),
}

// failedSessions counts the sessions that a server's error has ended. Progress forgives them all.
// It is safe for concurrent use.
type failedSessions struct {
	asStandby atomic.Int32 // standing by forgives these too
	others    atomic.Int32
}

func (f *failedSessions) count() int32 { return f.asStandby.Load() + f.others.Load() }

func (f *failedSessions) reset() {
	f.asStandby.Store(0)
	f.others.Store(0)
}

// countProvisional counts a failed session. hasLed says that it has held the source.
func (b *Bridge) countProvisional(hasLed bool) {
	sawLeader := b.monitor.Record().Holder != ""
	if sawLeader && !hasLed {
		b.failed.asStandby.Add(1)
	} else {
		b.failed.others.Add(1)
	}
}

// reachesEachTable is how long another instance must poll until its progress counts for all tables.
// The stored progress does not tell which have advanced, but a broken one would have ended its session.
const reachesEachTable = 10 * time.Minute

// forgiveWhileIdle is flow.Watcher.Compared. It forgives the errors of a bridge that has stood by
// or paused from one look to the next.
//
// Two instances that fail in turn see each other hold the source, perhaps for long.
// So a leader's error needs the progress of the other instance.
func (b *Bridge) forgiveWhileIdle(earlierLook time.Time, progressed bool) {
	r := b.monitor.Record()
	standsBy := r.State == monitor.OnStandby && !b.out.Leads.Load() // the state lasts until its own session is open
	db := &b.options.Database
	mayLackATable := db.Polls() && len(db.Outbox) > 1 && time.Since(r.Since) < reachesEachTable
	switch {
	case r.Since.After(earlierLook):
	case standsBy && progressed && !mayLackATable:
		b.failed.reset()
	case standsBy, r.State == monitor.Paused:
		b.failed.asStandby.Store(0)
	}
}

// isProvisional reports whether another session follows, although the class of err says to stop or to halt.
// The answer is the same at the end of the failed session and after it.
func (b *Bridge) isProvisional(err error) bool {
	somebodyWaits := b.options.Until != 0
	hasLasted := b.failed.count()+1 >= sessionsUntilLasting
	if !b.hasWorked() || somebodyWaits || hasLasted {
		return false
	}
	if e, ok := errors.AsType[*halt.TransactionError](err); ok {
		return !b.isHaltedAt(e)
	}
	refusesAnEvent := b.out.NoteOf(err) != nil
	return b.classify(err).class == Fatal && !refusesAnEvent && !isOwnFinding(err)
}

// isOwnFinding reports whether walferry has concluded a fatal error from what it has read.
// An error that only explains a server's refusal is not such a finding.
func isOwnFinding(err error) bool {
	if match.Of[*pgconn.PgError](err) || wiring.IsBrokersAnswer(err) || errors.Is(err, source.ErrAnswered) {
		return false
	}
	explained := match.Of[*hint.Error](err) || match.Of[source.Classified](err)
	missing := match.Is(replication.ErrNoSlot)(err) || match.Of[*database.NoCheckpointError](err)
	malformed := match.Of[*decode.MalformedError](err) || match.Of[*replication.MalformedError](err)
	corrupt := match.Of[*checkpoint.CorruptError](err)
	return explained || missing || malformed || corrupt
}

// A pause is a value beside the checkpoint. Each instance follows it, and has no session while it lasts, so Postgres never waits for a paused
// bridge. That view lags, so a session also looks at the values that it reads after it has taken the slot. Therefore, once a pause is stored
// and the slot has been free for a moment, nobody publishes: `walferry pause` waits for just that.

// pauseView is what a bridge knows of its pause.
type pauseView struct {
	mu      sync.Mutex
	pause   *state.Pause
	current context.Context // ends when a pause begins or ends
	outdate context.CancelFunc
}

// get returns the pause or nil, and a context that ends when that changes.
func (v *pauseView) get(ctx context.Context) (*state.Pause, context.Context) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.current == nil {
		v.current, v.outdate = context.WithCancel(context.WithoutCancel(ctx))
	}
	return v.pause, v.current
}

func (v *pauseView) set(p *state.Pause) (changed bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	changed, v.pause = (p == nil) != (v.pause == nil), p
	if changed && v.current != nil {
		v.outdate()
		v.current = nil
	}
	return changed
}

// followStore keeps the bridge's view of its pause, its audit and the other instances up to date until ctx ends.
// While the store cannot be read, the last view holds.
func (b *Bridge) followStore(ctx context.Context) error {
	if b.out.DB.Store == nil {
		return nil
	}
	src := b.out.DB.Source()
	var timeline pg.Timeline
	b.out.Follow(ctx, func(values state.Values) {
		b.seeAudit(values)
		b.endPassedHalt(values)
		if now := src.Timeline(values); now != timeline {
			timeline = now
			b.leaveIfSuperseded(ctx, timeline)
		}
		passed, _ := src.Passed(values) // a session reports a checkpoint that cannot be read
		stored := monitor.StoredOf(values, b.out.DB.CheckpointKey(), passed)
		b.monitor.Update(func(r *monitor.Record) { r.Local.Stored = stored })
		if p := b.out.SeePause(values); b.pause.set(p) && p == nil {
			b.options.Log.Info().Msg("the pause has ended")
		}
	})
	return nil
}

// runUnlessPaused runs one session, and drains it when a pause begins. During a pause it waits instead, or fails if Options.Until is set.
func (b *Bridge) runUnlessPaused(stop context.Context, session func(stop context.Context) (bool, error)) (confirmed bool, err error) {
	p, current := b.pause.get(stop)
	unchanged, cancel := context.WithCancel(stop)
	defer cancel()
	defer context.AfterFunc(current, cancel)()
	if err = p.Err(); err == nil {
		confirmed, err = session(unchanged)
	}
	if err != nil && b.out.DB.Store != nil && slices.Contains([]Class{Lost, Gap}, classify(err).class) { // or else `run --recover` would publish during a pause
		if values, readErr := b.out.DB.Store.Read(stop); readErr == nil {
			err = cmp.Or(b.out.SeePause(values).Err(), err)
		}
	}
	switch {
	case unchanged.Err() != nil && errors.Is(err, context.Canceled):
		return confirmed, nil
	case !errors.Is(err, state.ErrPaused) || b.options.Until != 0:
		return confirmed, err
	}
	b.enterPause(err)
	if p == nil { // the session has found the pause, and the view may never have it
		wait.For(unchanged, downstream.NotesRetry)
	} else {
		<-unchanged.Done()
	}
	if still, _ := b.pause.get(stop); still == nil && unchanged.Err() != nil && stop.Err() == nil {
		b.monitor.Enter(monitor.Starting)
	}
	return confirmed, nil
}

func (b *Bridge) enterPause(why error) {
	b.monitor.Update(func(r *monitor.Record) {
		if r.State != monitor.Paused {
			b.options.Log.Warn().Str("hint", r.Pause.Hint()).Msg(why.Error())
		}
		r.Enter(monitor.Paused)
		r.Hint, r.Holder = state.ResumeHint, ""
	})
}

// followHostsEvery is how often a bridge without sessions checks that its server still answers.
const followHostsEvery = 5 * time.Second

// followHosts lets a paused or halted bridge change its server after a failover. Any other bridge does that between its sessions.
func (b *Bridge) followHosts(ctx context.Context) error {
	for ; ctx.Err() == nil; wait.Tick(ctx, followHostsEvery) {
		s := b.Status()
		hasNoSessions := s.State == monitor.Paused || s.State.Halted()
		if hasNoSessions && !s.Local.SeesPostgres {
			b.out.DB.PG.Choice().Doubt()
		}
	}
	return nil
}

// leaveIfSuperseded closes the connections to the bridge's server once another instance has continued on a later timeline.
// Fencing does not stop a poller, nor a leader without events. stored is the timeline of the checkpoint.
func (b *Bridge) leaveIfSuperseded(ctx context.Context, stored pg.Timeline) {
	state := b.monitor.Record().State
	usesServer := state == monitor.Streaming || state == monitor.Blocked || state == monitor.OnStandby
	if !usesServer || !b.out.DB.CheckpointDecides() {
		return
	}
	choice := b.out.DB.PG.Choice()
	if own := choice.Server(); own.Timeline.Before(stored) {
		b.options.Log.Warn().Str("server", own.Name()).Uint32("timeline", stored.ID).
			Msg("leaving this server, because another instance has continued on a later timeline")
		choice.Leave(own.Timeline)
	}
}

// awaitsNewPrimary reports whether err is about an old primary, and the bridge waits for another server instead of ending.
func (b *Bridge) awaitsNewPrimary(err error) bool {
	isUnattended := b.hasWorked() || b.options.Recovers
	return wiring.IsOldPrimary(err) && isUnattended && b.options.Until == 0
}

// Status returns the current status.
func (b *Bridge) Status() monitor.Status { return b.monitor.Status(b.source.CatchUp) }

// A halt at a transaction that Postgres cannot send lasts until a checkpoint has passed the transaction.
// Sessions may try it again meanwhile, but the status keeps showing the halt, so that its alert does not flap.

// After an internal error of Postgres, a halted bridge tries again by itself, with pauses that double.
const (
	firstRetryPause   = time.Minute
	longestRetryPause = time.Hour
)

// isHaltedAt reports whether the bridge has already halted at the transaction of e.
func (b *Bridge) isHaltedAt(e *halt.TransactionError) bool {
	at, halted := b.monitor.KeptHalt()
	return halted && at.CommitLSN == e.Next.CommitLSN
}

// keepHalt makes the halt for err last, if that is about a transaction. Any other halt ends such a one.
func (b *Bridge) keepHalt(err error) {
	e, ok := errors.AsType[*halt.TransactionError](err)
	if ok && b.isHaltedAt(e) {
		b.retryPause = min(2*b.retryPause, longestRetryPause)
	} else {
		b.retryPause = firstRetryPause
		b.monitor.EndHalt()
	}
	if ok {
		b.monitor.KeepHalt(e.Next)
	}
}

// endPassedHalt ends the halt at a transaction if the stored values show that it is over. Any goroutine may call it.
func (b *Bridge) endPassedHalt(values state.Values) {
	at, halted := b.monitor.KeptHalt()
	if !halted {
		return
	}
	c, _ := b.out.DB.Source().Passed(values) // a session reports a checkpoint that cannot be read
	if c == nil {
		return
	}
	passed := c.Pos > at.CommitLSN
	lostByPromotion := c.Timeline > at.Timeline && c.TimelineBegan <= at.CommitLSN
	if passed || lostByPromotion || c.SystemID != at.SystemID {
		b.monitor.EndHalt()
	}
}
