package saga

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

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
