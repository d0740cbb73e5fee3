package saga

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/inbox"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga/internal/tables"
)

// Config connects an [Engine] to its service. DB and Outbox are required.
type Config struct {
	// DB is a *pgxpool.Pool. [Engine.Run] uses up to four of its connections.
	// With a type that wraps the pool, each command and each reply takes two more round trips.
	DB inbox.Beginner

	// Outbox writes commands, replies and the events of timers, in the same database.
	Outbox *outbox.Writer

	// Router gets the handlers of [Define] and [Serve]. Timers and [NewBarrier] need none.
	Router Router

	// Schema is the schema of the tables, without quotes. Default: public.
	Schema string

	// KeepSagas is how long a finished saga is kept. During that time its ID starts no other. Default: 30 days. Minimum: an hour.
	KeepSagas time.Duration

	// KeepBarriers is how long a barrier is kept after its last command. A command for an older saga may be refused, so choose more than your
	// longest saga takes, including the time that it may be stuck. Default: 90 days. Minimum: an hour.
	KeepBarriers time.Duration

	// Log gets timeouts, compensations, outcomes, skipped messages, and the errors of [Engine.Run]. A line names a saga by its name and its
	// start time, which [Engine.List] shows, and never has its ID or data. Default: slog.Default().
	Log *slog.Logger
}

// Router is usually a *subscribe.Router.
type Router interface {
	On(eventType string, handle subscribe.EventHandler, versions ...string)
}

const minKeep = time.Hour

// Engine has the sagas, barriers and timers of one service. All state is in Postgres, so any number of goroutines and processes may use it.
type Engine struct {
	cfg      Config
	tables   tables.Names
	sagas    registry[defined] // by name
	barriers registry[dueFunc] // by saga.step
	counts   counter

	visitedServer atomic.Int64 // the start time in microseconds of the server on which visitSagas has last read the sagas
}

// NewEngine returns an Engine. It does not connect to anything.
func NewEngine(cfg Config) (*Engine, error) {
	const day = 24 * time.Hour
	cfg.KeepSagas = cmp.Or(cfg.KeepSagas, 30*day)
	cfg.KeepBarriers = cmp.Or(cfg.KeepBarriers, 90*day)
	cfg.Log = cmp.Or(cfg.Log, slog.Default())
	switch {
	case cfg.DB == nil || cfg.Outbox == nil:
		return nil, errors.New("saga: Config.DB and Config.Outbox are required")
	case min(cfg.KeepSagas, cfg.KeepBarriers) < minKeep:
		return nil, errors.New("saga: Config.KeepSagas and Config.KeepBarriers must be at least an hour")
	}
	if _, single := cfg.DB.(*pgx.Conn); single {
		return nil, errors.New("saga: Config.DB must be a pool, because timers and handlers use it at the same time")
	}
	return &Engine{cfg: cfg, tables: tables.In(cfg.Schema)}, nil
}

// transact runs fn in a transaction with the limits of ctx, and again after a deadlock.
func (e *Engine) transact(ctx context.Context, fn func(pgx.Tx) error) error {
	nothing := func(*pgx.Batch) error { return nil }
	return inbox.Pipeline(ctx, e.cfg.DB, nothing, func(tx pgx.Tx, _ *pgx.Batch) error { return fn(tx) })
}

// batched sends the statements that fn queues in one round trip, unless fn fails.
func batched(ctx context.Context, tx pgx.Tx, fn func(*pgx.Batch) error) error {
	var batch pgx.Batch
	err := fn(&batch)
	if err != nil || batch.Len() == 0 {
		return err
	}
	return tx.SendBatch(ctx, &batch).Close()
}

// registry has the functions that a service has given to its engine.
type registry[F any] struct {
	mu  sync.RWMutex
	all map[string]F
}

func (r *registry[F]) add(name string, fn F) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, taken := r.all[name]; taken {
		return fmt.Errorf("saga: the engine has %s already", name)
	}
	if r.all == nil {
		r.all = map[string]F{}
	}
	r.all[name] = fn
	return nil
}

func (r *registry[F]) get(name string) F {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.all[name]
}

func (r *registry[F]) names() []string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.Sorted(maps.Keys(r.all))
}

// Maintain deletes at most deleteBatch rows at a time, and then pauses, so that handlers hardly notice it.
const (
	deleteBatch = 1000
	deletePause = 100 * time.Millisecond
)

// Maintain deletes the sagas and barriers that are older than [Config.KeepSagas] and [Config.KeepBarriers], and returns how many.
// [Engine.Run] calls it once an hour. It never deletes a stuck saga, an open hold, or a barrier that was created by a method of [Barrier].
//
// The start time of the latest saga that has lost a barrier is stored as the horizon. A command that finds no barrier is refused unless its
// saga has started after that. So a message cannot take effect twice, however late it is.
//
// A refused command becomes a dead letter, so a saga that lasts longer than KeepBarriers can become stuck.
//
// Barriers that were created by a method of Barrier have no start time. If you know how late a repeated call can be, delete them yourself:
//
//	DELETE FROM saga_barriers WHERE started_at IS NULL AND state <> 'held' AND updated_at < now() - interval '1 year';
func (e *Engine) Maintain(ctx context.Context) (removed int64, err error) {
	sagas, err := e.deleteOld(ctx, e.cfg.KeepSagas, `WITH gone AS (
			DELETE FROM `+e.tables.Instances+` WHERE ctid = ANY (ARRAY(
				SELECT ctid FROM `+e.tables.Instances+`
				WHERE state IN ('completed', 'compensated') AND started_at < now() - $1::interval AND finished_at < now() - $1::interval
				LIMIT $2 FOR UPDATE SKIP LOCKED))
			RETURNING 1)
		SELECT count(*) FROM gone`)
	if err != nil {
		return sagas, explain("delete finished sagas", err)
	}
	barriers, err := e.deleteOld(ctx, e.cfg.KeepBarriers, `WITH gone AS (
			DELETE FROM `+e.tables.Barriers+` WHERE ctid = ANY (ARRAY(
				SELECT ctid FROM `+e.tables.Barriers+`
				WHERE state <> 'held' AND started_at < now() - $1::interval AND updated_at < now() - $1::interval
				ORDER BY started_at LIMIT $2 FOR UPDATE SKIP LOCKED))
			RETURNING saga, started_at),
		noted AS (
			INSERT INTO `+e.tables.Horizons+` AS h (saga, started_at) SELECT saga, max(started_at) FROM gone GROUP BY saga ORDER BY saga
			ON CONFLICT (saga) DO UPDATE SET started_at = greatest(h.started_at, excluded.started_at))
		SELECT count(*) FROM gone`)
	return sagas + barriers, explain("delete old barriers", err)
}

func (e *Engine) deleteOld(ctx context.Context, keep time.Duration, statement string) (removed int64, err error) {
	for {
		var n int64
		err := e.transact(ctx, func(tx pgx.Tx) error { return tx.QueryRow(ctx, statement, interval(keep), deleteBatch).Scan(&n) })
		if err != nil {
			return removed, err
		}
		removed += n
		if n < deleteBatch {
			return removed, nil
		}
		pause(ctx, deletePause)
	}
}

// Get returns a saga with its data and history, or [ErrNotFound].
func (e *Engine) Get(ctx context.Context, name, id string) (Instance[json.RawMessage], error) {
	return get[json.RawMessage](ctx, e, name, id)
}

func get[T any](ctx context.Context, e *Engine, name, id string) (s Instance[T], err error) {
	err = e.transact(ctx, func(tx pgx.Tx) error {
		s, err = read[T](ctx, e, pgxSession{tx}, name, id)
		return err
	})
	return s, explain("get", err)
}

func read[T any](ctx context.Context, e *Engine, db session, name, id string) (Instance[T], error) {
	r, err := e.load(ctx, db, name, id, "")
	if err != nil {
		return Instance[T]{}, err
	}
	data, err := decode[T](r.data)
	return instanceOf(r, data), err
}

// Retry sends the present command again, to the address in the present definition, and restarts its time limit. A stuck saga stays stuck until the reply arrives.
//
// Like Cancel and Resolve, it needs a note of at most 1000 bytes for the history, and returns [ErrState] if the saga does not allow it.
func (e *Engine) Retry(ctx context.Context, name, id, note string) error {
	return explain("retry", e.intervene(ctx, name, id, note, nil, (*progress).retry))
}

// Cancel begins the compensation. That is possible until the pivot or the first confirm is sent. Without a pivot it is possible again when a
// hold has expired: then confirmed steps are undone too.
//
// A saga can also be cancelled if its pivot is itself a hold that has expired. If the compensation has begun or ended already, for whatever
// reason, Cancel succeeds and changes nothing.
//
// After a failover, later steps may have run in commits that are lost. Cancel then returns [ErrTryAgain], until a participant has answered
// that its step still waits, or the saga has become stuck. A saga without a waiting step runs on, so it may soon be too late.
func (e *Engine) Cancel(ctx context.Context, name, id, note string) error {
	return explain("cancel", e.intervene(ctx, name, id, note, nil, (*progress).cancel))
}

// Resolve ends a stuck saga as [Completed] or [Compensated], and calls OnEnd. It sends nothing: correct the participants' data first.
// If a command that was on its way takes effect afterwards, the saga becomes stuck again.
//
// An open hold still expires, and a step that waits after [NotYet] still runs when its answer arrives. OnEnd is not called if the saga has
// ended with the same outcome before. If the engine does not define the saga, Resolve is [Engine.ResolveWithoutOnEnd].
func (e *Engine) Resolve(ctx context.Context, name, id string, outcome State, note string) error {
	return e.resolve(ctx, name, id, outcome, note, e.sagas.get(name).onEnd)
}

// ResolveWithoutOnEnd is [Engine.Resolve] for a saga whose OnEnd cannot succeed, for example because its data no longer fits the type of the
// definition. Do the work of OnEnd by hand. The history and the log say that it was skipped.
func (e *Engine) ResolveWithoutOnEnd(ctx context.Context, name, id string, outcome State, note string) error {
	return e.resolve(ctx, name, id, outcome, note, nil)
}

func (e *Engine) resolve(ctx context.Context, name, id string, outcome State, note string, onEnd endFunc) error {
	err := e.intervene(ctx, name, id, note, onEnd, func(p *progress, note string) error { return p.resolve(outcome, note) })
	if errors.Is(err, errOnEnd) {
		err = fmt.Errorf("%w; to end the saga without OnEnd, use Engine.ResolveWithoutOnEnd, or skip_on_end over HTTP", err)
	}
	return explain("resolve", err)
}

func (e *Engine) intervene(ctx context.Context, name, id, note string, onEnd endFunc, change func(p *progress, note string) error) error {
	if err := checkNote(note); err != nil {
		return err
	}
	return e.commit(ctx, name, id, onEnd, func(r *sagaRow) error { return change(&r.progress, note) })
}

const (
	pollInterval     = 200 * time.Millisecond
	maintainInterval = time.Hour
	logInterval      = 30 * time.Second
)

// Run fires timers, applies the time limits of sagas, releases expired holds, resumes waiting steps, and calls [Engine.Maintain]. It logs
// errors and tries again, and returns when ctx ends. Run it in each instance of the service.
//
// Each instance looks for due work five times a second. After a failover, it lets each open saga ask its participant.
func (e *Engine) Run(ctx context.Context) {
	var running sync.WaitGroup
	for _, q := range e.queues() { // side by side, so that a slow Release delays no timer
		running.Go(func() { e.repeat(ctx, pollInterval, q.work) })
	}
	e.repeat(ctx, maintainInterval, func(ctx context.Context) error {
		_, err := e.Maintain(ctx)
		return err
	})
	running.Wait()
}

// Tick handles the timers, time limits, holds and waiting steps that are due now. It is for tests, and for services that have a scheduler
// instead of [Engine.Run].
func (e *Engine) Tick(ctx context.Context) (err error) {
	for _, q := range e.queues() {
		err = errors.Join(err, q.work(ctx))
	}
	return err
}

func (e *Engine) repeat(ctx context.Context, interval time.Duration, work func(context.Context) error) {
	var logged time.Time
	for ctx.Err() == nil {
		err := work(ctx)
		if err != nil && ctx.Err() == nil && time.Since(logged) > logInterval {
			e.cfg.Log.ErrorContext(ctx, "background work of sagas failed, and will be tried again", "error", err)
			logged = time.Now()
		}
		if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && refusal.Code == "25006" {
			pause(ctx, time.Second) // the database is read-only, so each try costs a new connection
		}
		pause(ctx, interval)
	}
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// watchedError is the error of a handler that the consumer will try again. The consumers of the module consume call its method GivenUp
// until it succeeds, before they make a dead letter instead. Other consumers do not, and the step's Timeout then applies.
type watchedError struct {
	error
	headers map[string]string // of the handler's context, such as its trace
	report  func(ctx context.Context, reason string) error
}

func (e watchedError) Unwrap() error { return e.error }

func (e watchedError) GivenUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(outbox.WithHeaders(ctx, e.headers), fireTimeout)
	defer cancel()
	return explain("report a message that is given up", e.report(ctx, clip(e.Error())))
}

// watch runs the work of a handler, and lets the consumer call report if it gives up the message after that error or panic. A permanent
// error is not watched: the handler passes it to reportPermanent.
func (e *Engine) watch(ctx context.Context, work func() error, report func(ctx context.Context, reason string) error) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v\n%s", cause, debug.Stack())
		}
		if err != nil && !isDeadLetter(err) {
			err = watchedError{error: err, headers: e.cfg.Outbox.Headers(ctx), report: report}
		}
	}()
	return work()
}

// reportPermanent returns the permanent error cause once report has told the saga. If that fails, the consumer tries the message again, and
// cannot give it up without the report.
func (e *Engine) reportPermanent(ctx context.Context, cause error, report func(context.Context) error) error {
	failure := report(ctx)
	if failure == nil {
		return cause
	}
	again := func(ctx context.Context, _ string) error { return report(ctx) }
	return watchedError{error: failure, headers: e.cfg.Outbox.Headers(ctx), report: again}
}

// Handler lets people see and change sagas, with JSON. It has no login and shows the data of sagas, so mount it behind your own:
//
//	mux.Handle("/sagas/", requireAdmin(http.StripPrefix("/sagas", engine.Handler())))
//
// It refuses changes that a browser sends from another origin. The routes are:
//
//	GET  /?saga=&state=&older_than=&limit=&after=
//	GET  /{saga}/{id}
//	POST /{saga}/{id}/retry    {"note": "…"}
//	POST /{saga}/{id}/cancel   {"note": "…"}
//	POST /{saga}/{id}/resolve  {"note": "…", "outcome": "compensated"}
//
// They call [Engine.List], [Engine.Get], [Engine.Retry], [Engine.Cancel] and [Engine.Resolve], or with "skip_on_end": true
// [Engine.ResolveWithoutOnEnd]. older_than is a duration, such as 1h. To get the next page of a list, pass its member next as the parameter after.
//
// The status is 400 for a wrong argument, 403 for a POST from another origin, 404 for an unknown saga, 409 if the state of the saga
// does not allow the change, and 503 for [ErrTryAgain]. Other errors, such as one from OnEnd, have the status 500, and their cause is logged.
func (e *Engine) Handler() http.Handler {
	a := api{e}
	mux := http.NewServeMux()
	mux.Handle("GET /{$}", a.respond(a.list))
	mux.Handle("GET /{saga}/{id}", a.respond(a.get))
	mux.Handle("POST /{saga}/{id}/{change}", a.respond(a.change))
	return http.NewCrossOriginProtection().Handler(mux)
}

// List returns sagas, the oldest first.
func (e *Engine) List(ctx context.Context, f Filter) (page Page, err error) {
	defer func() { err = explain("list", err) }()
	after, err := parseCursor(f.After)
	if err := errors.Join(err, f.check()); err != nil {
		return Page{}, err
	}
	limit := cmp.Or(f.Limit, defaultPageSize)
	states := []string{string(Running), string(Compensating), string(Stuck)}
	if f.State != "" {
		states = []string{string(f.State)}
	}
	err = e.transact(ctx, func(tx pgx.Tx) error {
		// Each state is read by itself, in the order of the index.
		rows, err := tx.Query(ctx, `SELECT s.*, NULL::json FROM unnest($1::text[]) wanted, LATERAL (
				SELECT `+summaryColumns+` FROM `+e.tables.Instances+`
				WHERE state = wanted AND $2 IN ('', saga) AND started_at BETWEEN $4 AND coalesce(now() - $3::interval, 'infinity')
					AND (started_at, saga, id) > ($4, $5, $6)
				ORDER BY started_at, saga, id LIMIT $7) s
			ORDER BY started_at, saga, id LIMIT $7`, states, f.Saga, interval(f.OlderThan), after.Started, after.Saga, after.ID, limit+1)
		if err != nil {
			return err
		}
		page.Sagas, err = pgx.CollectRows(rows, scanSummary)
		return err
	})
	if err != nil || len(page.Sagas) <= limit {
		return page, err
	}
	last := page.Sagas[limit-1]
	next, err := json.Marshal(cursor{last.Started, last.Saga, last.ID})
	return Page{Sagas: page.Sagas[:limit], Next: base64.RawURLEncoding.EncodeToString(next)}, err
}

// route adds a handler to the engine's router. It skips replays: the coordinator repeats each command that it still needs, so a replayed
// one could only take effect in a saga that a person has resolved.
func (e *Engine) route(saga, eventType string, handle subscribe.EventHandler) {
	e.cfg.Router.On(eventType, func(ctx context.Context, ev event.Event) error {
		if subscribe.Replayed(ctx, ev) {
			e.report(ctx, saga, time.Time{}, news{event: replaySkipped, detail: eventType})
			return nil
		}
		return explain("handle "+eventType, handle(ctx, ev))
	}, subscribe.AnyVersion)
}

func (e *Engine) queueCommand(ctx context.Context, batch *pgx.Batch, c command) error {
	return e.queueJSON(ctx, batch, outbox.Event{AggregateType: c.To, AggregateID: c.ID, Type: c.commandType()}, c)
}

// queueReply addresses a reply by the saga's name, so that a command that cannot be read can still be answered.
func (e *Engine) queueReply(ctx context.Context, batch *pgx.Batch, r reply) error {
	return e.queueJSON(ctx, batch, outbox.Event{AggregateType: r.Saga, AggregateID: r.ID, Type: replyType(r.Saga)}, r)
}

// queueNotice gives a notice the topic and the key of the replies, so that it does not overtake them.
func (e *Engine) queueNotice(ctx context.Context, batch *pgx.Batch, n notice) error {
	return e.queueJSON(ctx, batch, outbox.Event{AggregateType: n.Saga, AggregateID: n.ID, Type: noticeType(n.Saga)}, n)
}

func (e *Engine) queueJSON(ctx context.Context, batch *pgx.Batch, ev outbox.Event, payload any) (err error) {
	ev.Payload, err = json.Marshal(payload)
	if err != nil {
		return err
	}
	return e.cfg.Outbox.Queue(ctx, batch, ev)
}

func (e *Engine) queues() []queue {
	return []queue{
		{engine: e, table: e.tables.Timers, columns: timerColumns, newRow: func() dueRow { return new(timerRow) }, size: fireBatch},
		{engine: e, table: e.tables.Instances, columns: sagaColumns, newRow: func() dueRow { return new(sagaRow) }, size: fireBatch, visitsFirst: true},
		{
			engine: e, table: e.tables.Barriers, columns: barrierColumns, newRow: func() dueRow { return new(barrierRow) },
			size:      1, // Release and Do lock rows of the service, and several in one transaction could deadlock with handlers
			condition: "AND state IN ('held', 'pending') AND saga || '.' || step = ANY ($1)", names: e.barriers.names,
		},
	}
}

// Counts returns the counts since [NewEngine] for each saga that the engine defines, serves or has handled. Unlike [Engine.Stats], they
// differ between instances.
func (e *Engine) Counts() map[string]Counts {
	e.counts.mu.Lock()
	defer e.counts.mu.Unlock()
	all := map[string]Counts{}
	for saga, c := range e.counts.bySaga {
		all[saga] = *c
	}
	return all
}

// report logs and counts. It names a saga by its start time, because its ID is the key of its messages.
func (e *Engine) report(ctx context.Context, saga string, started time.Time, all ...news) {
	e.counts.add(saga, all...)
	for _, n := range all {
		attributes := []slog.Attr{slog.String("saga", saga)}
		if !started.IsZero() {
			attributes = append(attributes, slog.Time("started", started))
		}
		if n.step != "" {
			attributes = append(attributes, slog.String("step", n.step))
		}
		if n.detail != "" {
			attributes = append(attributes, slog.String("detail", n.detail))
		}
		e.cfg.Log.LogAttrs(ctx, n.event.level(), string(n.event), attributes...)
	}
}

// selectSaga returns the query for a saga's name and ID. locking is a clause of SELECT, or "".
func (e *Engine) selectSaga(locking string) string {
	return `SELECT ` + sagaColumns + ` FROM ` + e.tables.Instances + ` WHERE saga = $1 AND id = $2 ` + locking
}

// load reads a saga.
func (e *Engine) load(ctx context.Context, db session, name, id, locking string) (*sagaRow, error) {
	if err := checkKey(name, id); err != nil {
		return nil, err
	}
	r := new(sagaRow)
	return r, r.loaded(db.scan(ctx, r.fields(), e.selectSaga(locking), name, id))
}

// update locks a saga, changes it, and stores it with its next message.
func (e *Engine) update(ctx context.Context, db session, name, id string, change func(*sagaRow) error) (*sagaRow, error) {
	r, err := e.load(ctx, db, name, id, "FOR UPDATE")
	if err != nil {
		return nil, err
	}
	var batch pgx.Batch
	if err := r.queueChange(ctx, e, db, &batch, change); err != nil {
		return nil, err
	}
	return r, db.send(ctx, &batch)
}

// commit is update in a transaction of its own. If the change gives the saga a new outcome, it calls onEnd, or notes that there is none.
func (e *Engine) commit(ctx context.Context, name, id string, onEnd endFunc, change func(*sagaRow) error) error {
	if err := checkKey(name, id); err != nil {
		return err
	}
	var r *sagaRow
	lock := func(first *pgx.Batch) error {
		r = new(sagaRow)
		first.Queue(e.selectSaga("FOR UPDATE"), name, id).
			QueryRow(func(row pgx.Row) error { return r.loaded(row.Scan(r.fields()...)) })
		return nil
	}
	err := inbox.Pipeline(ctx, e.cfg.DB, lock, func(tx pgx.Tx, last *pgx.Batch) error {
		var newOutcome bool
		err := r.queueChange(ctx, e, pgxSession{tx}, last, func(r *sagaRow) error {
			before := r.Phase
			err := change(r)
			newOutcome = r.ended() && r.Phase != before
			if newOutcome && onEnd == nil {
				r.record("", "OnEnd skipped", "")
				r.announce(news{event: onEndSkipped})
			}
			return err
		})
		if err != nil || !newOutcome || onEnd == nil {
			return err
		}
		return onEnd(outbox.WithHeaders(ctx, r.Headers), tx, last, r)
	})
	if err == nil {
		r.report(ctx, e)
	}
	return err
}

// Schema is [Schema] for the engine's [Config.Schema].
func (e *Engine) Schema() string { return Schema(e.cfg.Schema) }

// Check returns why the tables cannot be relied on: one is missing, lacks a column, its key or rights, or forgets its rows in a crash. It
// writes nothing. Call it when the service starts, as well as Check of the outbox.
func (e *Engine) Check(ctx context.Context) error {
	for _, table := range []struct{ name, key, others string }{
		{e.tables.Instances, "saga, id", "version, state, data, progress, started_at, finished_at, due_at, failures"},
		{e.tables.Barriers, "saga, id, step", "version, state, reason, data, headers, started_at, updated_at, due_at, failures"},
		{e.tables.Horizons, "saga", "started_at"},
		{e.tables.Timers, "name", "version, event, period, due_at, failures"},
	} {
		err := e.transact(ctx, func(tx pgx.Tx) error { return checkTable(ctx, tx, table.name, table.key, table.others) })
		if err != nil {
			return explain("check "+table.name, err)
		}
	}
	return nil
}

// Stats reads the tables, so it is the same in all instances. Its cost grows only with the number of unfinished sagas and holds.
func (e *Engine) Stats(ctx context.Context) (s Stats, err error) {
	err = e.transact(ctx, func(tx pgx.Tx) error {
		s = Stats{Sagas: map[string]Open{}}
		for _, name := range e.sagas.names() {
			s.Sagas[name] = Open{}
		}
		var batch pgx.Batch
		batch.Queue(`SELECT saga, count(*) FILTER (WHERE state = 'running'), count(*) FILTER (WHERE state = 'compensating'),
				count(*) FILTER (WHERE state = 'stuck'), clock_timestamp() - min(started_at)
			FROM ` + e.tables.Instances + ` WHERE state IN ('running', 'compensating', 'stuck') GROUP BY saga`).Query(s.scanOpen)
		for _, table := range e.tables.Timed() {
			// Sagas and barriers are found by the index on due_at. Another one on failures would slow down each step.
			failing := `SELECT count(*) FROM ` + table + ` WHERE due_at IS NOT NULL AND failures > 0`
			batch.Queue(`SELECT now() - least(min(due_at), now()), (` + failing + `) FROM ` + table).QueryRow(s.scanDue)
		}
		return tx.SendBatch(ctx, &batch).Close()
	})
	return s, explain("read statistics", err)
}

// Schedule sets a timer if tx commits. When it is due, one [Engine.Run] writes its event to the outbox, once.
//
// It replaces a timer with the same name. If both have the same Every, the next time stays, so a service may schedule it at each start.
func (e *Engine) Schedule(ctx context.Context, tx pgx.Tx, t Timer) error {
	return e.schedule(ctx, pgxSession{tx}, t)
}

// ScheduleSQL is [Engine.Schedule] for database/sql, GORM and sqlx.
func (e *Engine) ScheduleSQL(ctx context.Context, tx SQLTx, t Timer) error {
	return e.schedule(ctx, sqlSession{tx}, t)
}

func (e *Engine) schedule(ctx context.Context, db session, t Timer) (err error) {
	defer func() { err = explain("schedule a timer", err) }()
	if err := t.check(); err != nil {
		return err
	}
	if _, err := e.cfg.Outbox.Record(ctx, t.Event); err != nil {
		return fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	headers := e.cfg.Outbox.Headers(ctx)
	maps.Copy(headers, t.Event.Headers)
	stored, err := json.Marshal(storedEvent{t.Event.AggregateType, t.Event.AggregateID, t.Event.Type, t.Event.Payload, headers})
	if err != nil {
		return err
	}
	var batch pgx.Batch
	batch.Queue(`INSERT INTO `+e.tables.Timers+` AS t (name, event, period, due_at)
		VALUES ($1, $2, $3, coalesce($4, clock_timestamp() + $5::interval))
		ON CONFLICT (name) DO UPDATE SET version = excluded.version, event = excluded.event, period = excluded.period, failures = 0,
			due_at = CASE WHEN t.period = excluded.period THEN t.due_at ELSE excluded.due_at END`,
		t.Name, string(stored), interval(t.Every), timestamp(t.At), interval(t.After+t.Every))
	return db.send(ctx, &batch)
}

// Unschedule cancels a timer if tx commits. It returns false if there is none: it was never set, or its event has been written.
func (e *Engine) Unschedule(ctx context.Context, tx pgx.Tx, name string) (cancelled bool, err error) {
	return e.unschedule(ctx, pgxSession{tx}, name)
}

// UnscheduleSQL is [Engine.Unschedule] for database/sql, GORM and sqlx.
func (e *Engine) UnscheduleSQL(ctx context.Context, tx SQLTx, name string) (cancelled bool, err error) {
	return e.unschedule(ctx, sqlSession{tx}, name)
}

func (e *Engine) unschedule(ctx context.Context, db session, name string) (cancelled bool, err error) {
	if err := checkText("the name", name, maxTimerNameBytes); err != nil {
		return false, explain("cancel a timer", err)
	}
	err = db.scan(ctx, []any{&cancelled}, `WITH gone AS (`+e.deleteTimer()+` RETURNING 1) SELECT EXISTS (SELECT FROM gone)`, name)
	return cancelled, explain("cancel a timer", err)
}

func (e *Engine) deleteTimer() string { return `DELETE FROM ` + e.tables.Timers + ` WHERE name = $1` }
