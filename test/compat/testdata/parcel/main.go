// The coordinator and the participant of a saga that moves only when it is told to, so that a test can stop it in any state.
// Its arguments are [FLAG…] DSN COMMAND [ARGUMENT].
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
)

var (
	address = flag.String("to", "north", "the address of the step pack")
	timeout = flag.Duration("timeout", time.Hour, "the timeout of the step pack")
	notYet  = flag.Bool("not-yet", false, "let the step pack wait")
	giveUp  = flag.Bool("give-up", false, "let the step pack fail, and give up a message that fails as a consumer does")
)

type parcel struct{ Lines []line }

type line struct {
	SKU  string
	Note string `json:",omitempty"`
}

// pack removes a member from an array, which looks like a loss to the coordinator.
func pack(_ context.Context, _ pgx.Tx, p *parcel) error {
	if *giveUp {
		return errors.New("a bad deployment")
	}
	if *notYet {
		return saga.NotYet(time.Millisecond)
	}
	p.Lines[0].Note = ""
	return nil
}

func label(context.Context, pgx.Tx, *parcel) error { return nil }

func undo(context.Context, pgx.Tx, parcel) error { return nil }

func main() {
	flag.Parse()
	ctx := context.Background()
	pool := must(pgxpool.New(ctx, flag.Arg(0)))
	writer := must(outbox.New(outbox.Config{}))
	router := &subscribe.Router{}
	engine := must(saga.NewEngine(saga.Config{DB: pool, Outbox: writer, Router: router}))
	coordinator := must(saga.Define(engine, saga.Definition[parcel]{
		Name: "parcel",
		Steps: []saga.Step{
			{Name: "pack", To: *address, Timeout: *timeout},
			{Name: "label", To: "office", Timeout: time.Hour},
			{Name: "ship", To: "carrier", Timeout: time.Hour, Pivot: true},
		},
	}))
	must(saga.Serve(engine, saga.Participant[parcel]{Saga: "parcel", Step: "pack", Do: pack, Undo: undo}))
	must(saga.Serve(engine, saga.Participant[parcel]{Saga: "parcel", Step: "label", Do: label, Undo: undo}))

	switch command, argument := flag.Arg(1), flag.Arg(2); command {
	case "schema":
		fmt.Printf("%s;\n%s", writer.Schema(), engine.Schema())
	case "start":
		check(pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			_, err := coordinator.Start(ctx, tx, argument, parcel{[]line{{SKU: "a", Note: "fragile"}}})
			return err
		}))
	case "tick":
		check(engine.Tick(ctx))
	case "handle":
		err := router.Handle(ctx, readMessage(ctx, pool, argument))
		var watched interface{ GivenUp(context.Context) error }
		switch {
		case !*giveUp:
			check(err)
		case errors.As(err, &watched):
			check(watched.GivenUp(ctx))
		}
	case "cancel":
		fmt.Println("cancelled:", engine.Cancel(ctx, "parcel", argument, "by the customer") == nil)
	case "retry":
		check(engine.Retry(ctx, "parcel", argument, "after a rollback"))
	case "show":
		check(json.NewEncoder(os.Stdout).Encode(must(coordinator.Get(ctx, argument))))
	default:
		log.Fatalf("there is no command %q", command)
	}
}

// readMessage returns the outbox row with an id, as a consumer gets it.
func readMessage(ctx context.Context, pool *pgxpool.Pool, id string) (m event.Message) {
	const query = "select 'outbox.event.' || aggregatetype, aggregateid::bytea, type, payload::text from outbox where id::text = $1"
	var eventType string
	check(pool.QueryRow(ctx, query, id).Scan(&m.Topic, &m.Key, &eventType, &m.Value))
	m.Headers = map[string]string{"id": id, "type": eventType}
	return m
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
