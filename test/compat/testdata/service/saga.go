package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
)

// purchase is the data of a saga.
type purchase struct {
	ID      string `json:"id"`
	Receipt string `json:"receipt,omitempty"` // the step charge sets it
}

// forever keeps rows, however old their recording is.
const forever = 100 * 365 * 24 * time.Hour

// service is the coordinator or a participant. They share a database and its outbox, and each has its own schema.
type service struct {
	*saga.Engine
	pool   *pgxpool.Pool
	outbox *outbox.Writer
	router *subscribe.Router
}

func newService(ctx context.Context, dsn, schema string) service {
	s := service{
		pool:   must(pgxpool.New(ctx, dsn)),
		outbox: must(outbox.New(outbox.Config{Headers: []string{"tenant"}})),
		router: &subscribe.Router{},
	}
	s.Engine = must(saga.NewEngine(saga.Config{
		DB: s.pool, Outbox: s.outbox, Router: s.router, Schema: schema, KeepSagas: forever, KeepBarriers: forever,
	}))
	return s
}

// asTenant runs a transaction whose events get the header tenant.
func (s service) asTenant(ctx context.Context, do func(context.Context, pgx.Tx) error) {
	ctx = outbox.WithHeaders(ctx, map[string]string{"tenant": "acme"})
	check(pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error { return do(ctx, tx) }))
}

// serve gives the events of these aggregate types to the router, until ctx ends.
func (s service) serve(ctx context.Context, url, group string, types ...string) {
	check(s.Check(ctx))
	cfg := subscribe.Config{Group: group}
	for _, name := range types {
		cfg.Topics = append(cfg.Topics, "outbox.event."+name)
	}
	go s.Run(ctx)
	check(newConsumer(cfg, s.router.Handle, url).Run(ctx))
}

// effect returns a function that notes its call in the table effects.
func effect(name string) func(context.Context, pgx.Tx, purchase) error {
	return func(ctx context.Context, tx pgx.Tx, p purchase) error {
		what := strings.TrimSpace(name + " " + p.Receipt)
		_, err := tx.Exec(ctx, "insert into effects (saga, what) values ($1, $2)", p.ID, what)
		return err
	}
}

func (s service) define() *saga.Coordinator[purchase] {
	return must(saga.Define(s.Engine, saga.Definition[purchase]{
		Name: "purchase",
		Steps: []saga.Step{
			{Name: "reserve", To: "stock", Timeout: time.Hour},
			{Name: "charge", To: "payment", Timeout: time.Hour},
			{Name: "ship", To: "shipping", Timeout: time.Hour, Pivot: true},
		},
		OnEnd: func(ctx context.Context, tx pgx.Tx, i saga.Instance[purchase]) error {
			return effect(string(i.State))(ctx, tx, i.Data)
		},
	}))
}

func reserve(ctx context.Context, tx pgx.Tx, p *purchase) error {
	return effect("reserve")(ctx, tx, *p)
}

func charge(ctx context.Context, tx pgx.Tx, p *purchase) error {
	p.Receipt = "#" + p.ID
	return effect("charge")(ctx, tx, *p)
}

func ship(ctx context.Context, tx pgx.Tx, p *purchase) error {
	if p.ID == "rejected" {
		return saga.Reject("no such address")
	}
	return effect("ship")(ctx, tx, *p)
}

// printSchema prints the statements that create all tables. Its argument is DSN.
func printSchema(ctx context.Context, args []string) {
	coordinator := newService(ctx, args[0], "coordinator")
	participant := newService(ctx, args[0], "participant")
	fmt.Printf("%s;\n%s;\n%s", coordinator.outbox.Schema(), coordinator.Schema(), participant.Schema())
}

// startSagas has the arguments DSN ID…, and prints for each whether it is new.
func startSagas(ctx context.Context, args []string) {
	s := newService(ctx, args[0], "coordinator")
	coordinator := s.define()
	for _, id := range args[1:] {
		s.asTenant(ctx, func(ctx context.Context, tx pgx.Tx) error {
			started, err := coordinator.Start(ctx, tx, id, purchase{ID: id})
			fmt.Println(id, started)
			return err
		})
	}
}

// showSagas has the arguments DSN ID…, and prints these sagas as one JSON object.
func showSagas(ctx context.Context, args []string) {
	coordinator := newService(ctx, args[0], "coordinator").define()
	all := map[string]saga.Instance[purchase]{}
	for _, id := range args[1:] {
		all[id] = must(coordinator.Get(ctx, id))
	}
	check(json.NewEncoder(os.Stdout).Encode(all))
}

// schedule sets a timer that is due at once, a later one, and a periodic one. Its argument is DSN.
func schedule(ctx context.Context, args []string) {
	s := newService(ctx, args[0], "coordinator")
	for _, timer := range []saga.Timer{
		{Name: "due", After: time.Millisecond},
		{Name: "later", After: time.Hour},
		{Name: "hourly", Every: time.Hour},
	} {
		payload := fmt.Appendf(nil, `{"timer": %q}`, timer.Name)
		timer.Event = outbox.Event{AggregateType: "reminder", AggregateID: timer.Name, Type: "Remind", Payload: payload}
		s.asTenant(ctx, func(ctx context.Context, tx pgx.Tx) error { return s.Schedule(ctx, tx, timer) })
	}
}

// passBarrier has the arguments DSN do|undo ID…, and calls a step that has no coordinator. It prints the
// result of each Do.
func passBarrier(ctx context.Context, args []string) {
	s := newService(ctx, args[0], "participant")
	step := saga.Participant[purchase]{Saga: "gift", Step: "charge", Do: charge, Undo: effect("refund")}
	barrier := must(saga.NewBarrier(s.Engine, step))
	for _, id := range args[2:] {
		s.asTenant(ctx, func(ctx context.Context, tx pgx.Tx) error {
			if args[1] == "undo" {
				return barrier.Undo(ctx, tx, id)
			}
			data := purchase{ID: id}
			result, err := barrier.Do(ctx, tx, id, &data)
			fmt.Printf("%s %s %q\n", id, result.Status, data.Receipt)
			return err
		})
	}
}

// coordinate has the arguments DSN URL, and handles replies, time limits and timers.
func coordinate(ctx context.Context, args []string) {
	s := newService(ctx, args[0], "coordinator")
	s.define()
	s.serve(ctx, args[1], "coordinator", "purchase")
}

// participate has the arguments DSN URL TYPE…, and handles the commands with these aggregate types.
func participate(ctx context.Context, args []string) {
	s := newService(ctx, args[0], "participant")
	for _, step := range []saga.Participant[purchase]{
		{Step: "reserve", Do: reserve, Hold: 24 * time.Hour, Confirm: effect("confirm"), Release: effect("release")},
		{Step: "charge", Do: charge, Undo: effect("refund")},
		{Step: "ship", Do: ship},
	} {
		step.Saga = "purchase"
		must(saga.Serve(s.Engine, step))
	}
	s.serve(ctx, args[1], "participant", args[2:]...)
}
