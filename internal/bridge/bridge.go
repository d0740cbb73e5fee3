package bridge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/retryafter"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/publish/downstream"
	"github.com/walferry/walferry/internal/publish/halt"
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
	m.Watcher = guard.NewWatcher(db.Source().Target(), b.own, o.Log)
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
	var refusal *guard.Refusal
	if isOld := b.awaitsNewPrimary(err); isOld || b.waitsOut(err) {
		refusal = &guard.Refusal{Reason: err.Error(), Hint: v.hint, ByBroker: wiring.IsStateDenied(err), ByOldPrimary: isOld}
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
