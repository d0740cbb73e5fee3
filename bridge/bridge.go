package bridge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/guard"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/retryafter"
	"github.com/walferry/walferry/internal/source/catchup"
	"github.com/walferry/walferry/internal/source/poll"
	"github.com/walferry/walferry/internal/source/wal"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
	kafkasink "github.com/walferry/walferry/sink/kafka"
)

// Options configure a Bridge.
type Options struct {
	wiring.Options
	Metrics *Metrics // if nil, the bridge uses a private registry that is never scraped
	// AdoptSlot allows the bridge to start from a slot that has no checkpoint.
	AdoptSlot bool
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
	base    database.DB
	db      config.Database
	log     zerolog.Logger
	state   state.Store // nil without checkpoints
	letters state.Letters
	decode  decode.Config      // each session fills in the server's system identifier, table OIDs and timelines
	reached context.CancelFunc // ends Run; called once the LSN in Options.Until is confirmed

	sources   []*config.Routing // indexed by decode.Event.Source
	letterLog zerolog.Logger    // logs dead letters, rate-limited to letterLines a minute

	catchUp *catchup.Tracker // nil with catch_up: off
	watcher *guard.Watcher
	latest  atomic.Pointer[holder] // nil before the first session

	metrics                  *Metrics
	skipped, ignoredMessages prometheus.Counter // this and the following metrics are already labeled with the database
	deadLetters, updated     prometheus.Counter
	commitToAck              prometheus.Observer

	// State that carries over from one replication session to the next.
	topics     *kafkasink.Topics
	sent       event.Position                 // the last transaction whose events were handed to the sink, acknowledged or not
	passed     *event.Position                // a transaction that the operator has skipped; the next session starts after it
	acceptsGap bool                           // starts as Options.AcceptGap; cleared once a session has accepted a gap or found none
	decisions  map[event.Position]*PoisonNote // the operator's dead-letter decisions, as loaded by the last session
	requested  time.Time                      // the last request to retry dead letters that a session has seen
	lettered   string                         // the last value of publish.LettersKey that a session has seen
	unnoted    bool                           // the note of the last halt could not be stored
	trustsSlot bool                           // the next session ignores the checkpoint, because it belongs to another copy of the server
	walsender  string                         // PID of the last session's walsender, which may briefly still hold the slot
	streamed   bool                           // a session has connected to Postgres and the sink, so the credentials were once valid
	judged     map[string]bool                // topics that warnOfWeakTopics has checked
	deleted    sync.Map                       // has the broker.Identity of each topic whose deletion was reported
	named      bool                           // the patterns without a table have been logged
	sawUpdate  bool                           // so has the warning about updated rows

	acknowledged atomic.Uint64 // number of events that the sink has acknowledged since the process started
	letterParts  atomic.Uint64 // number of records of dead letters that it has acknowledged
	confirmed    atomic.Uint64 // the last LSN that we have confirmed to Postgres
	lastCommit   atomic.Int64  // commit time (Unix microseconds) of the last acknowledged transaction; session.tick resets it to 0

	blocked atomic.Pointer[blockage] // nil until the broker has held an event up
	pause   pauseView
	polling polling

	mu     sync.Mutex // guards the following
	status Status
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

// RetainEvery is the default of Options.RetainEvery.
const RetainEvery = time.Minute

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
func New(o Options) *Bridge {
	if o.Metrics == nil {
		o.Metrics = NewMetrics(prometheus.NewRegistry(), "", "")
	}
	db := o.Database
	if o.Log = o.Log.With().Str("database", db.Name).Logger(); !db.Polls() {
		o.Log = o.Log.With().Str("slot", db.Slot).Logger()
	}
	topics := kafkasink.NewTopics()
	o.Options = wiring.Audited(o.Shared(), topics)
	base := wiring.Open(o.Options).Remember(nil)
	o.RetainEvery = cmp.Or(o.RetainEvery, RetainEvery)
	b := &Bridge{
		options: o, base: base, db: db, log: o.Log, decode: base.Decoding(true), topics: topics, judged: map[string]bool{},
		state: base.Store, letters: base.Letters, acceptsGap: o.AcceptGap,
		status: Status{Database: db.Name, Slot: db.Slot, Polls: db.Polls(), State: Starting, Since: time.Now()},
	}
	b.sources = db.Sources()
	if db.CatchesUp() {
		b.catchUp = &catchup.Tracker{Config: wal.CatchUpConfig(base.Settings)}
	}
	b.watcher = guard.NewWatcher(base.Source().Target(), b.own, o.Log)
	b.letterLog = o.Log.Sample(&zerolog.BurstSampler{Burst: letterLines, Period: time.Minute})
	o.Metrics.add(b)
	return b
}

// letterLines is the maximum number of dead letters logged per minute. The metric and the dead-letter topic still get every one.
const letterLines = 10

const (
	backoffFirst = 250 * time.Millisecond
	backoffLast  = 5 * time.Second
)

// Run runs replication sessions until ctx is done or the LSN in Options.Until is confirmed; then it drains and returns nil. It returns an *Error if
// retrying cannot help, or if ctx ends while it waits for the operator's decision about an unpublishable event.
func (b *Bridge) Run(ctx context.Context) error {
	stop, reached := context.WithCancel(ctx)
	defer reached()
	b.reached = reached
	defer wal.Background(stop, func(error) {}, b.countLetters, b.followPause, b.Guard)()
	var drained event.Position // b.sent after the last session that ended in order
	for wait := backoffFirst; ; wait = min(2*wait, backoffLast) {
		began := time.Now()
		confirmed, err := b.unlessPaused(stop, b.session)
		if stop.Err() != nil && (err == nil || errors.Is(err, context.Canceled)) {
			break
		}
		if err == nil { // the session has drained for a pause, for a retry of dead letters, or after a leg of a catch-up
			drained = b.sent
			continue
		}
		v := b.classify(err)
		if v.class != Standby { // waiting for another instance to release the slot is not a restart
			b.metrics.restarts.WithLabelValues(b.db.Name, string(v.class)).Inc()
		}
		if v.class != Retry && v.class != Standby {
			b.sessionEnded(v, err)
			if !b.awaitDecision(stop, err) {
				return &Error{b.db.Name, v.class, v.hint, err}
			}
			wait = backoffFirst
			continue
		}
		if confirmed || v.class == Standby || time.Since(began) > backoffLast {
			wait = backoffFirst // the servers were reachable, so reset the backoff
		}
		if stop.Err() == nil {
			b.sessionEnded(v, err)
			pause(stop, retryafter.Of(err)+wait/2+rand.N(wait)) // jitter, so that bridges that failed together do not retry together
		}
		if stop.Err() != nil {
			if v.class == Retry && b.sent != drained { // duplicates are possible only if events were sent since
				b.log.Warn().Err(err).Msg("stopped before draining; unconfirmed events will be sent again on the next start and may be duplicates")
			}
			break
		}
	}
	b.enter(Stopped)
	return nil
}

// classify returns the class of the error that ended a session. If a password or certificate worked earlier and is now rejected, it is probably being
// rotated. That error is retryable, because the next attempt may read the new secret.
func (b *Bridge) classify(err error) classification {
	v := classify(err)
	if b.streamed && v.class == Fatal && badSecret(err) {
		v.class = Retry
	}
	if b.db.Polls() && sqlState("08P01")(err) { // PgBouncer's code for all of its errors, such as a lost server
		v = classification{Retry, ""}
	}
	return v
}

// pause waits for d, or until ctx ends.
func pause(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// session runs one replication session. It reports whether the session advanced the slot's confirmed LSN.
func (b *Bridge) session(stop context.Context) (confirmed bool, err error) {
	if b.db.Polls() {
		return b.poll(stop)
	}
	ctx, fail := context.WithCancelCause(context.WithoutCancel(stop))
	defer fail(nil)
	stop, renew := context.WithCancel(stop)
	defer renew()
	defer func() { err = b.explainMissingTable(context.WithoutCancel(ctx), err) }()
	s := &session{Bridge: b, fail: fail, renew: renew}
	opening, cancel := context.WithTimeout(stop, openTimeout)
	defer cancel()
	if err := s.open(opening); err != nil {
		if errors.Is(err, replication.ErrNoSlot) {
			err = cmp.Or(b.missingSlot(opening), err)
		}
		if (errors.Is(err, replication.ErrNoSlot) || of[*hint.Error](err)) && errors.Is(s.checkNotPolled(opening), poll.ErrStillPolled) {
			err = poll.ErrStillPolled // that is why slot or publication is missing
		}
		if classify(err).class == Standby {
			err = cmp.Or(b.standBy(opening), err)
		}
		return false, err
	}
	defer s.stream.Close(ctx)
	defer s.holdSlot()()
	defer func() {
		if s.store != nil {
			s.store.Close()
		}
	}()
	b.confirmed.Store(uint64(s.stream.Confirmed)) // after a Postgres restart, this may be lower than the LSN we last confirmed
	err = s.run(ctx, stop)
	if passed, ok := errors.AsType[*passedError](err); ok {
		b.passed = &passed.at
	}
	if at := s.inflight.Submitted().Last.Commit; at != 0 {
		b.sent = event.Position{Timeline: s.stream.Timelines.Current(), CommitLSN: at}
	}
	return b.confirmed.Load() > uint64(s.stream.Confirmed), err
}

// awaitFreeSlot waits until no instance holds the slot, or ctx ends. It polls on one connection: each attempt to open the stream would
// cost the server two processes.
func (b *Bridge) awaitFreeSlot(ctx context.Context) {
	_ = b.options.WithSQL(ctx, func(conn *pgx.Conn) error { // if the connection fails, the next session reports it
		replication.AwaitFree(ctx, conn, b.db.Slot)
		return nil
	})
}

const (
	// openTimeout limits the total time to connect and start replication. Without it, a network that drops packets would block forever.
	openTimeout   = 30 * time.Second
	watchInterval = 5 * time.Second
)

// open connects to Postgres and sets up the whole session except the sink. The slot is acquired first because it acts as a lock between instances:
// only its holder may write to Kafka.
func (s *session) open(ctx context.Context) error {
	cfg, err := s.options.ConnConfig()
	if err != nil {
		return err
	}
	sql, err := replication.ConnectSQL(ctx, cfg)
	if err != nil {
		return err
	}
	if err := s.checkNames(ctx, sql); err != nil {
		_ = sql.Close(ctx) // it has no open transaction
		return err
	}
	_, tables := s.options.Tables()
	for _, pattern := range s.decode.Tables[len(tables):] {
		tables = append(tables, replication.Table{Schema: pattern.Schema, Name: pattern.Name}) // a new tenant's table may get its columns later
	}
	open := replication.Config{
		Conn: cfg, Slot: s.db.Slot, Publication: s.db.Publication, Tables: tables,
		LocalOnly: s.db.SkipReplicated, ReadBuffer: s.options.Limits().Read,
	}
	if at := s.passed; at != nil {
		open.Start, open.Timeline = after(at), at.Timeline
		s.passed = nil
	}
	if s.catchUp != nil {
		s.catchUp.FreeWAL(ctx, sql, s.db.Slot, s.walsender)
	}
	if s.stream, err = replication.Open(ctx, open, sql); err != nil {
		if classify(err).class == Standby {
			if slot, err := replication.ReadSlot(ctx, sql, s.db.Slot); err == nil && slot.ActivePID != s.walsender {
				s.waitForSlot(slot.Holder)
			}
			s.walsender = "" // if the slot is still held at the next attempt, report the holder even if it is our old walsender
		}
		_ = sql.Close(ctx) // it only read
		return err
	}
	s.walsender = s.stream.PID()
	s.publication.Store(s.stream.Publication)
	s.decode.Unread = func(prefix []byte) { s.ignore(string(prefix), prefixUnknown) }
	if s.decode.Updated = nil; s.stream.Publication.Updates { // to notice one, the decoder hashes each row
		s.decode.Updated = s.rowUpdated
	}
	s.decode.Guard = s.guard()
	s.decoder = wal.NewDecoder(s.stream, s.decode)
	s.inflight = replication.NewInflight(s.stream.Start, s.options.Limits().Chunks, replication.Hooks{Failed: s.fail, Finished: s.finished})
	s.feedback = &replication.Feedback{Stream: s.stream, Confirmable: s.confirmable, Tick: s.tick}
	s.lastCheck = time.Now()
	s.watch = &replication.Watch{
		Conn: sql, Stream: s.stream, Connect: s.options.ConnectSQL, Interval: watchInterval, Grace: s.db.ShutdownGrace,
		Report: s.reportSlot, Checked: s.updateChecks, Connected: func(yes bool) { s.disconnected.Store(!yes) }, Matched: s.matched,
		Verified: s.watchParts,
	}
	return nil
}

// sinkConfig returns the sink's configuration, including the callback that updates metrics for each acknowledged event.
func (b *Bridge) sinkConfig() broker.Config {
	cfg := b.base.Publishing()
	cfg.Observe, cfg.Resumes = b.observer(), true
	log := cfg.Waiting
	cfg.Waiting = func(why string) {
		log(why)
		b.setBlocked(why)
	}
	return cfg
}
