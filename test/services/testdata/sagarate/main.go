// Sagarate prints how many sagas of three steps complete in a minute, one after another.
// It is built with each version of saga that is compared.
package main

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/consume/subscribe/subscribetest"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
)

type order struct{ Text string }

func main() {
	dsn := flag.String("dsn", "", "of a database with the tables of sagas, an outbox and effects")
	size := flag.Int("size", 0, "of a saga's data, in bytes")
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute) // as with Config.Timeout
	defer cancel()
	pool := must(pgxpool.New(ctx, *dsn))
	writer := must(outbox.New(outbox.Config{}))
	var router subscribe.Router
	engine := must(saga.NewEngine(saga.Config{DB: pool, Outbox: writer, Router: &router, Log: slog.New(slog.DiscardHandler)}))
	definition := saga.Definition[order]{Name: "order"}
	for _, step := range []string{"a", "b", "c"} {
		definition.Steps = append(definition.Steps, saga.Step{Name: step, To: "shop", Timeout: time.Hour})
		must(saga.Serve(engine, saga.Participant[order]{Saga: "order", Step: step, Do: do, Undo: undo}))
	}
	orders := must(saga.Define(engine, definition))

	var took time.Duration // without the transport of messages
	timed := func(work func() error) {
		began := time.Now()
		must(0, work())
		took += time.Since(began)
	}
	complete := func() {
		id := rand.Text()
		timed(func() error {
			return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
				_, err := orders.Start(ctx, tx, id, order{strings.Repeat("x", *size)})
				return err
			})
		})
		for range 2 * len(definition.Steps) {
			messages := must(writer.Records(ctx, pool))
			must(pool.Exec(ctx, "DELETE FROM outbox"))
			timed(func() error { return subscribetest.Deliver(ctx, router.Handle, messages...) })
		}
		if state := must(orders.Get(ctx, id)).State; state != saga.Completed {
			log.Fatalf("the saga is %s", state)
		}
	}
	complete() // prepares the statements
	took = 0
	sagas := 0
	for ; took < time.Second; sagas++ {
		complete()
	}
	fmt.Println(float64(sagas) / took.Minutes())
}

func do(ctx context.Context, tx pgx.Tx, _ *order) error {
	_, err := tx.Exec(ctx, "INSERT INTO effects VALUES ('shop', $1)", saga.ID(ctx))
	return err
}

func undo(context.Context, pgx.Tx, order) error { return nil }

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
