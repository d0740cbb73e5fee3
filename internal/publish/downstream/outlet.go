// Package downstream is where the events of any source go: the store, the sink, the publisher, dead letters, notes about halts, requests for
// a retry, and the watch for lost events. A source opens a Session of it once it holds its slot or lease.
//
// blame.go searches for an event that makes the broker end its connections.
package downstream

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/kafka"
)

// Runner is a source as the bridge runs it. It keeps what carries over from one session to the next.
type Runner interface {
	// Run runs one session, until stop is done or something fails.
	// It reports whether the session has confirmed or published anything, which shortens the pause before the next one.
	Run(stop context.Context) (moved bool, err error)
	// Maintain does what the source needs between sessions and after the last one, until ctx ends.
	Maintain(ctx context.Context) error
	// Own tells the guard what only this instance knows. It completes known, which follows from the state of the bridge.
	Own(known flow.Own, r *monitor.Record) flow.Own
	// Sent returns the last transaction whose events were handed to the sink, or the zero position if the source has no transactions.
	Sent() event.Position
	// AwaitChange waits until somebody changes the event at which the last session has halted. It returns false if ctx ends, or nobody can.
	AwaitChange(ctx context.Context, at event.Position) bool
	// CatchUp returns nil unless the source catches up. leads says whether this instance holds the source.
	CatchUp(leads bool) *monitor.CatchUp
	// Succeed takes over from the runner of an earlier bridge of the database, which may be of another kind.
	Succeed(earlier Runner)
}

// Options are the wishes of the bridge's caller that concern its source. bridge.Options describes them.
type Options struct {
	Until       event.LSN
	RetainEvery time.Duration
}

// Outlet lives as long as its bridge. Unless a method says otherwise, it is for the goroutine that runs the sessions.
type Outlet struct {
	Options
	DB      database.DB
	Monitor *monitor.Monitor
	// Classify returns the class of any error.
	Classify func(error) sink.Class
	// Retries reports whether the bridge would start a new session after an error.
	Retries func(error) bool
	// IsProvisional reports whether the bridge will try again before it stops or halts for an error. No note is written then.
	IsProvisional func(error) bool
	// Progressed tells the bridge that a session has stored progress, or has caught up. Any goroutine may call it.
	Progressed func()
	// CheckFile fails unless the configuration may be used with the deployment. Call it once the store is open, before anything is stored.
	CheckFile func(context.Context) error
	// OtherLeader names another instance that says that it leads, or returns "".
	OtherLeader func(context.Context) string
	// Finish ends the bridge. Call it once Options.Until is confirmed.
	Finish func()

	// AcceptsGap is true while a session may continue after a gap. It starts as DB.AcceptGap, and the source clears it once a session has
	// accepted a gap or found none.
	AcceptsGap bool
	// Streamed is true once a session has connected to Postgres and the sink, which shows that the credentials were valid.
	Streamed bool
	// Leads is set by a session that has taken the source, and cleared by the bridge after it. Any goroutine may read it.
	Leads atomic.Bool
	// Unnoted is true if the note of the last halt could not be stored.
	Unnoted bool

	// New sets the next four fields, and they are never replaced.

	// sources has the options of each table and message prefix, indexed by decode.Event.Source.
	sources []*config.Routing
	// where returns the name of the table or prefix with such an index.
	where func(source int) string
	// letterLog logs at most letterLines dead letters in a minute.
	letterLog zerolog.Logger
	// topics has what Kafka has acknowledged to the sinks of all sessions.
	topics *kafka.Topics

	// followed has the values that Follow has seen last, or nil. Any goroutine may read them.
	followed atomic.Pointer[state.Values]

	// The following fields are what one session leaves to the next.

	// recorded is true once a session has recorded the destination. --adopt-slot has no effect from then on.
	recorded bool
	// slowOpenings counts the sessions that have reached the limit of LimitOpening since one was open.
	slowOpenings int
	// decisions has the decisions of `dlq add` with which the last session has begun. Any other decision ends a halt.
	decisions map[event.Position]*halt.PoisonNote
	// requested identifies the last request of `dlq retry` that a session has seen.
	requested time.Time
	// lettered is the last value of state.LettersKey that a session has seen. It changes when a command may have parked keys.
	lettered string
	// judged has the topics that warnOfWeakTopics has checked. Only the goroutine of watchTopics uses it.
	judged map[string]bool
	// deleted has the broker.Identity of each topic whose deletion was reported. Any goroutine may use it.
	deleted sync.Map
	// search is the state of the search for an event that ends the broker's connection.
	search search
	// unstored counts the sessions that could not store the same dead letter.
	unstored unstored
	// waiting is since when the first undelivered event of the last session has waited, or zero. It becomes halt.PoisonNote.Waiting.
	waiting time.Time

	// Begin replaces the last two fields, so that a late call of an earlier session cannot affect the current one.

	// failing has the event that the current sink keeps sending in vain.
	failing *failing
	// draining is true once the drain_timeout of the current session has begun.
	draining *atomic.Bool
}

// letterLines is the maximum number of dead letters logged per minute. The metric and the dead-letter topic still get every one.
const letterLines = 10

// OpenTimeout limits the time to connect and to take the source. Without it, a network that drops packets would block forever.
const OpenTimeout = 30 * time.Second

// NotesRetry is the delay before a failed read of the store is repeated.
const NotesRetry = 5 * time.Second

// New returns the outlet of db, whose Kafka sinks note in topics what the brokers acknowledge. The caller sets the functions and the Options.
func New(db database.DB, m *monitor.Monitor, topics *kafka.Topics) *Outlet {
	decoding := db.Decoding(true)
	return &Outlet{
		DB:         db,
		Monitor:    m,
		AcceptsGap: db.AcceptGap,
		sources:    db.Database.Sources(),
		where:      decoding.Where,
		topics:     topics,
		judged:     map[string]bool{},
		letterLog:  db.Log.Sample(&zerolog.BurstSampler{Burst: letterLines, Period: time.Minute}),
	}
}

// SinkConfig returns the sink's configuration, with the callbacks that update the monitor.
func (o *Outlet) SinkConfig() broker.Config {
	cfg := o.DB.Publishing()
	cfg.Resumes = true
	cfg.Observe = o.Monitor.Observer()
	cfg.Busy = o.Monitor.BusyKey.Store
	cfg.Failing = o.failing.tell
	cfg.Outcomes = o.Monitor.Outcomes
	cfg.Paced = o.Monitor.Concurrency.Store
	cfg.Draining = o.draining.Load
	logWaiting := cfg.Waiting
	cfg.Waiting = func(why string) {
		logWaiting(why)
		o.Monitor.SetBlocked(why)
	}
	return cfg
}

// SeePause returns the pause among values, or nil, and shows it in the status. Any goroutine may call it.
func (o *Outlet) SeePause(values state.Values) *state.Pause {
	if o.DB.IgnoresPause {
		return nil
	}
	p := state.PauseOf(values, o.DB.CheckpointKey())
	o.Monitor.Update(func(r *monitor.Record) { r.Pause = p })
	return p
}

// Follow calls see with the stored values, and again when they change, until ctx ends. It runs beside the sessions.
func (o *Outlet) Follow(ctx context.Context, see func(state.Values)) {
	defer o.followed.Store(nil)
	o.AwaitNotes(ctx, func(values state.Values) bool {
		copied := state.Values{}
		maps.Copy(copied, values)
		o.followed.Store(&copied)
		see(values)
		return false
	})
}

// AwaitNotes follows the slot's values in the checkpoint topic until done is true for them. It returns false if ctx ends first.
func (o *Outlet) AwaitNotes(ctx context.Context, done func(values map[string][]byte) bool) bool {
	for ; ctx.Err() == nil; wait.For(ctx, NotesRetry) {
		err := o.DB.Store.Await(ctx, done)
		if err == nil {
			return true
		}
		o.DB.Log.Debug().Err(err).Msg("decisions cannot be read")
	}
	return false
}

// Admit fails if a session must not use the server of conn, which is on the given timeline.
// Call it before taking the source, so that an old primary fences nobody.
func (o *Outlet) Admit(ctx context.Context, conn *pgx.Conn, server pg.Timeline) error {
	if err := o.DB.PG.Adopt(ctx, conn, server); err != nil {
		return err
	}
	if o.AcceptsGap {
		return nil
	}
	latest := o.DB.PG.Choice().Latest()
	hasWorked := o.Streamed || o.Monitor.Record().Holder != ""
	if hasWorked && !o.DB.CheckpointDecides() && server.Before(latest) {
		return &database.WentBackError{Latest: latest, Server: server}
	}
	return o.History(ctx).Check(ctx, pg.TargetOf(conn), server)
}

// History returns what the store says of the server that was read last.
// It says nothing if the store cannot be read, because a session reports that better, and compares again.
func (o *Outlet) History(ctx context.Context) database.History {
	if followed := o.Followed(); followed != nil {
		return o.DB.HistoryIn(followed)
	}
	history, _ := o.DB.History(ctx)
	return history
}

// Followed returns the values that Follow has seen last, or nil. Any goroutine may call it, and none may change them.
func (o *Outlet) Followed() state.Values {
	if values := o.followed.Load(); values != nil {
		return *values
	}
	return nil
}

// Blames reports whether the event at a position was shown to end the connection. This bridge does not send it again.
func (o *Outlet) Blames(at event.Position) bool {
	return o.search.suspects(at) && o.search.step == len(experiment)
}

// Experimenting reports whether the last session has brought an experiment on a working broker forward, so that the next should follow quickly.
// It reports that once.
func (o *Outlet) Experimenting() bool {
	advanced := o.search.advanced
	o.search.advanced = false
	return advanced
}

// File returns the configuration's side of configchange.Compare. --adopt-slot holds only until a session has recorded its destination, so that two
// instances cannot take a position from each other again and again.
func (o *Outlet) File() configchange.File {
	f := database.FileOf(o.DB)
	f.AdoptSlot = f.AdoptSlot && !o.recorded
	return f
}

// showFailing puts the position of the event with such a note into the status, or "". Any goroutine may call it.
func (o *Outlet) showFailing(position string) {
	o.Monitor.Update(func(r *monitor.Record) { r.Failing = position })
}

// stuck reports whether err is about a single event and retrying cannot help. Either the event itself is unpublishable, or its topic is missing or
// not writable.
func (o *Outlet) stuck(err error) bool {
	if err == nil {
		return false
	}
	_, ofEvent := errors.AsType[sink.EventError](err)
	class := o.Classify(err)
	return class == sink.Poison || (ofEvent && class == sink.Fatal)
}

// NoteOf returns the note about the unpublishable event that caused err, or nil if err has another cause.
func (o *Outlet) NoteOf(err error) *halt.PoisonNote {
	if !o.stuck(err) {
		return nil
	}
	n := halt.NoteOf(&o.DB, o.where, err)
	n.NotDiverted = o.whyNotDiverted(n, err)
	n.Waiting = o.waiting
	return n
}

// whyNotDiverted says why the event of n cannot become a dead letter, or has not in spite of its policy, or returns "".
func (o *Outlet) whyNotDiverted(n *halt.PoisonNote, err error) string {
	unsaved, _ := errors.AsType[*publish.UnsavedError](err)
	switch cause := halt.CauseOf(n); {
	case unsaved != nil && unsaved.Store != nil:
		return "its dead letter cannot be stored (" + unsaved.Store.Error() + ")"
	case unsaved != nil:
		return fmt.Sprintf("it is larger than sink.max_buffered (%s), which limits dead letters", humanize.IBytes(uint64(database.MaxLetter(o.DB.Settings))))
	case o.letterFailed(err), n.XID != 0:
	case cause.Kind == "" && o.sources[cause.Source].OnPoison == config.DeadLetter:
		return "on_poison does not apply, because the cause may be in the configuration, the table or the broker, and then affects other events too"
	}
	return ""
}

// letterFailed reports whether err is about the place of dead letters, and not about an event.
func (o *Outlet) letterFailed(err error) bool {
	e, ok := errors.AsType[sink.EventError](err)
	return ok && e.Event().Topic == o.DB.Kafka.DeadLetterTopic && !match.Of[*route.PoisonError](err)
}

// Decided reports whether values have a new decision or request of the operator, or say that the source has passed the event of n.
func (o *Outlet) Decided(values state.Values, n *halt.PoisonNote) bool {
	news, readable := halt.News(o.DB, values, o.decisions, n)
	return readable && (news || o.retryRequested(values))
}

// retryRequested reports whether values, the contents of the checkpoint topic, have a request that this bridge has not seen yet.
func (o *Outlet) retryRequested(values map[string][]byte) bool {
	return !readRetryNote(state.RetryKey.In(values, o.DB.CheckpointKey())).Requested.Equal(o.requested)
}

// Begin returns a session that has opened nothing yet.
func (o *Outlet) Begin(feed Feed, fail context.CancelCauseFunc, renew context.CancelFunc) *Session {
	o.Monitor.BeginSession()
	if o.search.suspect == nil {
		o.showFailing("")
	}
	o.failing = &failing{told: make(chan struct{}, 1)}
	o.draining = new(atomic.Bool)
	return &Session{
		Outlet:   o,
		Fail:     fail,
		Renew:    renew,
		feed:     feed,
		draining: o.draining,
		attempt:  attempt{firsts: make([]event.Position, len(o.sources))},
	}
}
