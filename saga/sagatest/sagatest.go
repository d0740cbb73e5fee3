// Package sagatest runs coordinators and participants in a test, on a real Postgres but without walferry and a broker. It moves the clock,
// and drops, repeats and reorders messages.
//
// The outboxes must be tables. Do not call Engine.Run, and give each parallel test its own tables.
//
// Create a network with [New], and get an engine from [Network.Add], either for each service or one for all. Define and serve the saga on
// these engines, and call [Network.Explore]. It drops, repeats, swaps and delays each message, and crashes each handler before and after
// its commit. It also has long outages, a coordinator that loses its last commits, and late answers of other systems. To go step by step,
// use [Network.Take], [Network.Deliver] and [Network.Advance].
//
// Messages reach their handlers by type, so these tests do not detect a wrong Step.To or a missing subscription.
package sagatest

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/consume/subscribe/subscribetest"
	"github.com/walferry/walferry/inbox"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
	"github.com/walferry/walferry/saga/internal/tables"
)

// Network carries each event of its services' outboxes to all of their handlers. One goroutine at a time may use it.
type Network struct {
	// DeadLetters are the messages that [Network.Settle] has given up: after a permanent error, or after three attempts. The test's log has
	// the errors.
	DeadLetters []outbox.Record

	t        testing.TB
	services []service
	advanced time.Duration            // the sum of all calls of Advance
	written  map[string]time.Duration // by the event's ID: the value of advanced when it was written
	standby  *standby                 // nil unless commits are being lost
	untaken  []outbox.Record
	crash    Fault // what happens to the commits of the present turn
}

type service struct {
	db     inbox.Beginner
	outbox *outbox.Writer
	tables tables.Names
	engine *saga.Engine
	handle subscribe.Handler
}

// New returns a network without services.
func New(t testing.TB) *Network { return &Network{t: t, written: map[string]time.Duration{}} }

// Add returns the engine of another service. It creates the tables of sagas and the outbox if they are missing. handle is what the service
// gives to its consumer, usually Handle of cfg.Router. It may be nil. Without cfg.Log, the engine writes to the test's log.
func (n *Network) Add(cfg saga.Config, handle subscribe.Handler) *saga.Engine {
	n.t.Helper()
	db := cfg.DB
	if db != nil {
		cfg.DB = crashingDB{db, n, len(n.services)}
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.NewTextHandler(n.t.Output(), nil))
	}
	engine, err := saga.NewEngine(cfg)
	n.must(err)
	s := service{db: db, outbox: cfg.Outbox, tables: tables.In(cfg.Schema), engine: engine, handle: handle}
	n.transact(s, func(ctx context.Context, tx pgx.Tx) error {
		_, err := tx.Exec(ctx, cfg.Outbox.Schema()+";"+engine.Schema())
		return err
	})
	n.services = append(n.services, s)
	return engine
}

// Take returns the messages that were committed since its last call. They are lost unless the test gives them to [Network.Deliver].
// It reads all rows of the outboxes, so a long test should empty them between its sagas.
func (n *Network) Take() []outbox.Record {
	n.t.Helper()
	n.collect()
	fresh := n.untaken
	n.untaken = nil
	return fresh
}

// collect reads the new messages of the outboxes, and notes their time.
func (n *Network) collect() {
	n.t.Helper()
	for _, s := range n.services {
		n.transact(s, func(ctx context.Context, tx pgx.Tx) error {
			records, err := s.outbox.Records(ctx, tx)
			for _, r := range records {
				id := r.Headers["id"]
				if _, known := n.written[id]; !known {
					n.written[id] = n.advanced
					n.untaken = append(n.untaken, r)
				}
			}
			return err
		})
	}
}

// Deliver hands messages to all services once, in order, and returns the errors of the handlers.
func (n *Network) Deliver(records ...outbox.Record) (err error) {
	for _, r := range records {
		for _, s := range n.services {
			if s.handle != nil {
				err = errors.Join(err, subscribetest.Deliver(n.t.Context(), s.handle, n.aged(r)))
			}
		}
	}
	return err
}

func (n *Network) transact(s service, fn func(context.Context, pgx.Tx) error) {
	n.t.Helper()
	ctx := n.t.Context()
	n.must(pgx.BeginTxFunc(ctx, s.db, pgx.TxOptions{}, func(tx pgx.Tx) error { return fn(ctx, tx) }))
}

func (n *Network) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}
