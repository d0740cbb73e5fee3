package services

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
	"github.com/walferry/walferry/saga/sagatest"
)

// credit is the counterpart of the manual's debit. Its hold reserves nothing.
func credit() saga.Participant[Order] {
	nothing := func(context.Context, pgx.Tx, Order) error { return nil }
	add := func(sign int) func(context.Context, pgx.Tx, Order) error {
		return func(ctx context.Context, tx pgx.Tx, o Order) error {
			_, err := tx.Exec(ctx, "UPDATE accounts SET cents = cents + $1 WHERE id = 'bob'", sign*o.Cents)
			return err
		}
	}
	return saga.Participant[Order]{
		Saga: "transfer", Step: "credit", Hold: debit().Hold,
		Do:      func(context.Context, pgx.Tx, *Order) error { return nil },
		Confirm: add(1), Release: nothing, Undo: add(-1),
	}
}

// The crediting service goes down just before a command, which then waits in its topic.
func TestTheMoneyOfTheManualsTransferAddsUp(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		command string
		outage  time.Duration
		cancel  bool
		want    string
	}{
		"an hour before do":      {"do", time.Hour, false, "compensated, ann 100 0, bob 0 0"},
		"an hour before confirm": {"confirm", time.Hour, false, "completed, ann 70 0, bob 30 0"},
		"beyond the hold":        {"confirm", 25 * time.Hour, true, "compensated, ann 100 0, bob 0 0"},
	} {
		t.Run(name, func(t *testing.T) {
			ctx := t.Context()
			db := newDatabase(t, newest, "")
			db.exec("CREATE TABLE accounts (id text, cents int, held int); INSERT INTO accounts VALUES ('ann', 100, 0), ('bob', 0, 0)")
			pool := db.newPool()
			var router subscribe.Router
			network := sagatest.New(t)
			engine := network.Add(saga.Config{DB: pool, Outbox: newWriter(t, outbox.Config{}), Router: &router}, router.Handle)
			_, debitErr := saga.Serve(engine, debit())
			_, creditErr := saga.Serve(engine, credit())
			transfer, err := saga.Define(engine, saga.Definition[Order]{Name: "transfer", Steps: []saga.Step{
				{Name: "debit", To: "first", Timeout: 5 * time.Second},
				{Name: "credit", To: "second", Timeout: 5 * time.Second},
			}})
			must(t, errors.Join(err, debitErr, creditErr))
			must(t, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
				_, err := transfer.Start(ctx, tx, "1", Order{User: "ann", Cents: 30})
				return err
			}))

			var waiting []outbox.Record
			exchange := func() {
				for records := network.Take(); len(records) > 0; records = network.Take() {
					for _, r := range records {
						isDown := len(waiting) > 0 || r.Headers["eventType"] == "transfer.credit."+c.command
						if isDown && strings.HasSuffix(r.Topic, "second") {
							waiting = append(waiting, r)
						} else {
							must(t, network.Deliver(r))
						}
					}
				}
			}
			exchange()
			equal(t, "commands in the topic", len(waiting), 1)
			for _, step := range append(slices.Repeat([]time.Duration{5 * time.Second}, 12), c.outage) {
				network.Advance(step)
				exchange()
			}
			must(t, network.Deliver(waiting...))
			network.Settle(nil)
			if c.cancel {
				equal(t, "the saga", db.query("SELECT state FROM saga_instances"), string(saga.Stuck))
				must(t, engine.Cancel(ctx, "transfer", "1", "a hold has expired"))
				network.Settle(nil)
			}
			const result = `SELECT state || ', ' || (SELECT string_agg(concat_ws(' ', id, cents, held), ', ' ORDER BY id) FROM accounts) FROM saga_instances`
			equal(t, "the saga and the accounts", db.query(result), c.want)
		})
	}
}

// The service has no walferry yet, or that has lost its slot.
func TestTheServiceOfTheManualStartsWithoutASlot(t *testing.T) {
	t.Parallel()
	pool := newDatabase(t, newest, "").newPool()
	writer := newWriter(t, outbox.Config{})
	sagatest.New(t).Add(saga.Config{DB: pool, Outbox: writer}, nil) // creates the tables
	if writer.Check(t.Context(), pool) == nil {
		t.Fatal("the check of the outbox finds nothing")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	err := runPayment(ctx, pool, servers.HeldAddr(t))
	if ctx.Err() == nil {
		t.Errorf("the service has ended by itself: %v", err)
	}
}
