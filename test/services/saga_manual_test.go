package services

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/event"
	onkafka "github.com/walferry/walferry/consume/kafka"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
	"github.com/walferry/walferry/saga/sagatest"
)

// This file has the code of saga/README.md.

type Order struct {
	ID, User, Item string
	Cents          int
}

// In the order service.
func definePurchase(engine *saga.Engine) (*saga.Coordinator[Order], error) {
	return saga.Define(engine, saga.Definition[Order]{
		Name: "purchase",
		Steps: []saga.Step{
			{Name: "reserve", To: "inventory", Timeout: time.Minute},
			{Name: "charge", To: "payment", Timeout: time.Minute},
			{Name: "ship", To: "inventory", Timeout: time.Minute, Pivot: true}, // cannot be undone
		},
		OnEnd: func(ctx context.Context, tx pgx.Tx, s saga.Instance[Order]) error {
			_, err := tx.Exec(ctx, "UPDATE orders SET state = $2 WHERE id = $1", s.ID, s.State)
			return err
		},
	})
}

// In the payment service. The inventory service serves reserve and ship in the same way.
func serveCharge(engine *saga.Engine) error {
	_, err := saga.Serve(engine, saga.Participant[Order]{
		Saga: "purchase", Step: "charge",
		Do: func(ctx context.Context, tx pgx.Tx, o *Order) error {
			tag, err := tx.Exec(ctx, "UPDATE accounts SET cents = cents - $2 WHERE id = $1 AND cents >= $2", o.User, o.Cents)
			if err == nil && tag.RowsAffected() == 0 {
				return saga.Reject("not enough money")
			}
			return err
		},
		Undo: func(ctx context.Context, tx pgx.Tx, o Order) error {
			_, err := tx.Exec(ctx, "UPDATE accounts SET cents = cents + $2 WHERE id = $1", o.User, o.Cents)
			return err
		},
	})
	return err
}

func placeOrder(ctx context.Context, tx pgx.Tx, purchase *saga.Coordinator[Order], o Order) error {
	started, err := purchase.Start(ctx, tx, o.ID, o)
	if started { // false if the request is a repeat
		_, err = tx.Exec(ctx, "INSERT INTO orders (id, state) VALUES ($1, 'running')", o.ID)
	}
	return err
}

func runPayment(ctx context.Context, pool *pgxpool.Pool, brokers ...string) error {
	writer, err := outbox.New(outbox.Config{})
	if err != nil {
		return err
	}
	var router subscribe.Router
	engine, err := saga.NewEngine(saga.Config{DB: pool, Outbox: writer, Router: &router})
	if err != nil {
		return err
	}
	err = errors.Join(serveCharge(engine), engine.Check(ctx))
	if err != nil {
		return err
	}
	if err := writer.Check(ctx, pool); err != nil {
		log.Print(err) // replies wait in the outbox until walferry is repaired
	}
	cfg := subscribe.Config{Group: "payment", Topics: []string{"outbox.event.payment"}, DeadLetters: "payment.dead-letters", Attempts: 10}
	cfg.Concurrency = 16 // give the pool 20 connections: one for each handler, and four for engine.Run
	cfg.Timeout = 10 * time.Second
	consumer, err := onkafka.New(cfg, router.Handle, kgo.SeedBrokers(brokers...))
	if err != nil {
		return err
	}
	go engine.Run(ctx) // timers, time limits, holds and cleanup
	return consumer.Run(ctx)
}

// serve is the service's API, which calls placeOrder.
func runOrders(ctx context.Context, pool *pgxpool.Pool, serve func(*saga.Coordinator[Order]), brokers ...string) error {
	writer, err := outbox.New(outbox.Config{})
	if err != nil {
		return err
	}
	var router subscribe.Router
	engine, err := saga.NewEngine(saga.Config{DB: pool, Outbox: writer, Router: &router})
	if err != nil {
		return err
	}
	purchase, err := definePurchase(engine)
	if err != nil {
		return err
	}
	if err := engine.Check(ctx); err != nil {
		return err
	}

	cfg := subscribe.Config{Group: "orders", Topics: []string{"outbox.event.purchase"}, DeadLetters: "orders.dead-letters", Attempts: 10}
	cfg.Timeout = 10 * time.Second
	consumer, err := onkafka.New(cfg, router.Handle, kgo.SeedBrokers(brokers...))
	if err != nil {
		return err
	}

	go engine.Run(ctx) // without it, no step times out
	go serve(purchase)
	return consumer.Run(ctx)
}

func debit() saga.Participant[Order] {
	change := func(set string) func(context.Context, pgx.Tx, Order) error {
		return func(ctx context.Context, tx pgx.Tx, o Order) error {
			_, err := tx.Exec(ctx, "UPDATE accounts SET "+set+" WHERE id = $1", o.User, o.Cents)
			return err
		}
	}
	return saga.Participant[Order]{
		Saga: "transfer", Step: "debit",
		Hold: 24 * time.Hour, // longer than any outage
		Do: func(ctx context.Context, tx pgx.Tx, o *Order) error {
			tag, err := tx.Exec(ctx, "UPDATE accounts SET held = held + $2 WHERE id = $1 AND cents - held >= $2", o.User, o.Cents)
			if err == nil && tag.RowsAffected() == 0 {
				return saga.Reject("not enough money")
			}
			return err
		},
		Confirm: change("cents = cents - $2, held = held - $2"),
		Release: change("held = held - $2"),
		Undo:    change("cents = cents + $2"), // reverses Confirm
	}
}

func servePayment(engine *saga.Engine, writer *outbox.Writer) (*saga.Barrier[Order], error) {
	ask := func(ctx context.Context, tx pgx.Tx, request string, o Order) error {
		payload := fmt.Appendf(nil, `{"cents": %d}`, o.Cents)
		return writer.Write(ctx, tx, outbox.Event{AggregateType: "provider", AggregateID: saga.ID(ctx), Type: request, Payload: payload})
	}
	_, requestErr := saga.Serve(engine, saga.Participant[Order]{
		Saga: "purchase", Step: "request",
		Do:   func(ctx context.Context, tx pgx.Tx, o *Order) error { return ask(ctx, tx, "Charge", *o) },
		Undo: func(ctx context.Context, tx pgx.Tx, o Order) error { return ask(ctx, tx, "CancelOrRefund", o) },
	})
	await, awaitErr := saga.Serve(engine, saga.Participant[Order]{
		Saga: "purchase", Step: "await",
		Do: func(ctx context.Context, tx pgx.Tx, _ *Order) error {
			var state string
			err := tx.QueryRow(ctx, "SELECT state FROM payments WHERE id = $1 AND state > 'accepted'", saga.ID(ctx)).Scan(&state)
			if errors.Is(err, pgx.ErrNoRows) {
				return saga.NotYet(time.Hour)
			}
			if err == nil && state != "paid" {
				return saga.Reject("payment " + state)
			}
			return err
		},
		Undo: func(context.Context, pgx.Tx, Order) error { return nil }, // the Undo of request refunds
	})
	return await, errors.Join(requestErr, awaitErr)
}

// For each definite answer of the provider, in a webhook or in a response.
func storeAnswer(ctx context.Context, tx pgx.Tx, await *saga.Barrier[Order], id, state string) error {
	if err := await.Wake(ctx, tx, id); err != nil {
		return err
	}
	_, err := tx.Exec(ctx, `INSERT INTO payments (id, state) VALUES ($1, $2)
		ON CONFLICT (id) DO UPDATE SET state = greatest(payments.state, excluded.state)`, id, state)
	return err
}

func TestSagaWithTheProviderOfTheManual(t *testing.T) {
	t.Parallel()
	ctx, db := t.Context(), newDatabase(t, newest, "")
	db.exec(sagaManual(t, "saga/README.md", "sql")[0])
	pool, writer := db.newPool(), newWriter(t, outbox.Config{})
	var router subscribe.Router
	network := sagatest.New(t)
	engine := network.Add(saga.Config{DB: pool, Outbox: writer, Router: &router, Log: new(logbook).logger()}, router.Handle)
	await, err := servePayment(engine, writer)
	must(t, err)
	purchase, err := saga.Define(engine, saga.Definition[Order]{Name: "purchase", Steps: []saga.Step{
		{Name: "request", To: "payment", Timeout: time.Minute},
		{Name: "await", To: "payment", Timeout: 3 * day},
	}})
	must(t, err)

	// A request that sagatest drops is one that the provider never answers. A refund has no saga to repeat it, so it is read from the outbox.
	asked := map[string]bool{}
	router.On("Charge", func(_ context.Context, e event.Event) error {
		asked[string(e.Key)] = true
		return nil
	})
	state := "paid"
	endings := map[string]bool{}
	scenario := sagatest.Scenario{
		Seeds: 10,
		Start: func(id string) error {
			db.exec("DELETE FROM outbox")
			return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
				_, err := purchase.Start(ctx, tx, id, Order{Cents: 30})
				return err
			})
		},
		Answer: func(id string) error {
			if !asked[id] {
				return nil
			}
			return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { // the response to the charge comes after the webhook
				return errors.Join(storeAnswer(ctx, tx, await, id, state), storeAnswer(ctx, tx, await, id, "accepted"))
			})
		},
		Check: func(id string) error {
			s, err := purchase.Get(ctx, id)
			requests := db.query("SELECT coalesce(string_agg(type, ' ' ORDER BY id), '') FROM outbox WHERE aggregatetype = 'provider' AND aggregateid = $1", id)
			got := string(s.State) + ": " + requests
			endings[s.Reason] = true
			charged := got == "completed: Charge" && asked[id] && state == "paid"
			if !charged && got != "compensated: Charge CancelOrRefund" && got != "compensated: " {
				return fmt.Errorf("got %s, want a paid order or a refund", got)
			}
			return err
		},
	}
	must(t, network.Try(scenario, sagatest.Plan{0: sagatest.LateAnswer}))
	equal(t, "after a late answer", fmt.Sprint(endings), "map[await timed out:true]")
	state = "declined"
	must(t, network.Try(scenario, nil))
	state = "paid"
	must(t, network.Explore(scenario))
	equal(t, "reasons", fmt.Sprint(endings), "map[:true await rejected: payment declined:true await timed out:true request timed out:true]")
}

func serveInventory(engine *saga.Engine) error {
	type item struct{ Item string } // the other members must still reach the payment
	add := func(ctx context.Context, tx pgx.Tx, id string, reserved, shipped int) error {
		_, err := tx.Exec(ctx, "UPDATE items SET reserved = reserved + $2, shipped = shipped + $3 WHERE id = $1", id, reserved, shipped)
		return err
	}
	_, reserveErr := saga.Serve(engine, saga.Participant[item]{
		Saga: "purchase", Step: "reserve",
		Do:   func(ctx context.Context, tx pgx.Tx, i *item) error { return add(ctx, tx, i.Item, 1, 0) },
		Undo: func(ctx context.Context, tx pgx.Tx, i item) error { return add(ctx, tx, i.Item, -1, 0) },
	})
	_, shipErr := saga.Serve(engine, saga.Participant[item]{
		Saga: "purchase", Step: "ship",
		Do: func(ctx context.Context, tx pgx.Tx, i *item) error { return add(ctx, tx, i.Item, -1, 1) },
	})
	return errors.Join(reserveErr, shipErr)
}

func TestSagaOfTheManual(t *testing.T) {
	t.Parallel()
	ctx, db := t.Context(), newDatabase(t, oldest, "")
	db.exec("CREATE TABLE orders (id text, state text); CREATE TABLE accounts (id text, cents int); CREATE TABLE items (id text, reserved int, shipped int)")
	pool, writer := db.newPool(), newWriter(t, outbox.Config{})

	var router subscribe.Router
	network := sagatest.New(t)
	engine := network.Add(saga.Config{DB: pool, Outbox: writer, Router: &router}, router.Handle)

	purchase, err := definePurchase(engine)
	must(t, errors.Join(err, serveCharge(engine), serveInventory(engine)))
	price, endings := 30, map[string]bool{}
	resetAndOrder := func(id string) error {
		db.exec(`DELETE FROM outbox; DELETE FROM accounts; DELETE FROM items;
			INSERT INTO accounts VALUES ('ann', 100); INSERT INTO items VALUES ('book', 0, 0)`)
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return placeOrder(ctx, tx, purchase, Order{id, "ann", "book", price}) })
	}
	compareBalances := func(id string) error {
		got := db.query("SELECT concat_ws(' ', state, cents, reserved, shipped) FROM orders, accounts, items WHERE orders.id = $1", id)
		endings[got] = true
		if got != "completed 70 0 1" && got != "compensated 100 0 0" {
			return fmt.Errorf("got %s, want all or nothing", got)
		}
		return nil
	}
	err = network.Explore(sagatest.Scenario{Start: resetAndOrder, Check: compareBalances, Seeds: 20})
	must(t, err)
	equal(t, "endings", len(endings), 2)

	price = 101
	must(t, resetAndOrder("too dear"))
	network.Settle(nil)
	must(t, compareBalances("too dear"))

	must(t, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		err := engine.Schedule(ctx, tx, saga.Timer{
			Name:  "remind/42",
			After: 24 * time.Hour,
			Event: outbox.Event{AggregateType: "order", AggregateID: "42", Type: "PaymentDue", Payload: []byte(`{}`)},
		})
		return err
	}))
	network.Advance(day)
	equal(t, "reminders", len(network.Take()), 1)
}

// The payment service of the manual gets the manual's command through walferry and Kafka, and sends the manual's reply.
func TestSagaServiceOfTheManual(t *testing.T) {
	t.Parallel()
	db := newDatabase(t, newest, "")
	bridge := db.init("outbox: [{table: public.outbox, headers: {eventType: type}}]")
	pool, messages := db.newPool(), sagaManual(t, "saga/PROTOCOL.md", "json")
	sagatest.New(t).Add(saga.Config{DB: pool, Outbox: newWriter(t, outbox.Config{})}, nil) // creates the tables
	db.exec("CREATE TABLE accounts AS SELECT 'ann' AS id, 100 AS cents")
	db.exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('payment', '42', 'purchase.charge.do', $1)", messages[0])
	bridge.publish()
	_, err := newStream(t, 1).admin.CreateTopics(t.Context(), 1, 1, nil, "payment.dead-letters")
	must(t, err)
	brokers, err := kafka()
	must(t, err)
	var running sync.WaitGroup
	running.Go(func() { wantError(t, runPayment(t.Context(), pool, strings.Split(brokers, ",")...), nil) })
	t.Cleanup(running.Wait)

	eventually(t, "the account is charged", func() bool { return db.query("SELECT cents::text FROM accounts") == "70" })
	bridge.publish()
	want, err := json.Marshal(json.RawMessage(messages[1]))
	must(t, err)
	equal(t, "the reply", string(db.records("outbox.event.purchase")[0].Value), string(want))
}

func TestSagaCoordinatorOfTheManual(t *testing.T) {
	t.Parallel()
	db := newDatabase(t, newest, "")
	db.init("outbox: [{table: public.outbox, headers: {eventType: type}}]")
	pool := db.newPool()
	sagatest.New(t).Add(saga.Config{DB: pool, Outbox: newWriter(t, outbox.Config{})}, nil) // creates the tables
	db.exec("CREATE TABLE orders (id text, state text)")
	brokers, err := kafka()
	must(t, err)

	serve := func(purchase *saga.Coordinator[Order]) {
		wantError(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error { return placeOrder(t.Context(), tx, purchase, Order{ID: "43"}) }), nil)
	}
	var running sync.WaitGroup
	running.Go(func() { wantError(t, runOrders(t.Context(), pool, serve, strings.Split(brokers, ",")...), nil) })
	t.Cleanup(running.Wait)

	// The second event is the notice of the timeout, which only Engine.Run writes.
	eventually(t, "the first step has timed out", func() bool {
		return db.query("SELECT coalesce(string_agg(aggregatetype, ' ' ORDER BY id), '') FROM outbox") == "inventory purchase"
	})
}

// sagaManual returns the code blocks of a page in a language.
func sagaManual(t *testing.T, name, language string) (blocks []string) {
	page, err := os.ReadFile("../../" + name)
	must(t, err)
	for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		blocks = append(blocks, match[1])
	}
	if len(blocks) == 0 {
		t.Fatalf("the manual has no %s", language)
	}
	return blocks
}

func TestSagaManualHasThisCode(t *testing.T) {
	source, err := os.ReadFile("saga_manual_test.go")
	must(t, err)
	words := func(code string) string { return strings.Join(strings.Fields(code), " ") }
	shop, err := os.ReadFile("../../examples/shop/topup/payment.go")
	must(t, err)
	equal(t, "the shop has the manual's table", strings.Contains(string(shop), sagaManual(t, "saga/README.md", "sql")[0]), true)
	for _, block := range sagaManual(t, "saga/README.md", "go") {
		block = strings.ReplaceAll(block, " kafka.", " onkafka.") // this package has a variable of that name
		if !strings.Contains(words(string(source)), words(block)) {
			t.Errorf("no test runs this code of the manual:\n%s", block)
		}
	}
}
