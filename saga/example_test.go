package saga_test

import (
	"context"
	"log"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/saga"
)

// The service creates these when it starts.
var (
	engine *saga.Engine
	db     *pgx.Conn
)

type Order struct {
	User  string
	Cents int
}

func ExampleDefine() {
	purchase, err := saga.Define(engine, saga.Definition[Order]{
		Name: "purchase",
		Steps: []saga.Step{
			{Name: "charge", To: "payment", Timeout: time.Minute},
			{Name: "ship", To: "inventory", Timeout: time.Minute, Pivot: true},
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		_, err := purchase.Start(ctx, tx, "42", Order{User: "ann", Cents: 30})
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
}

// The step reserves the money for an hour, and takes it when the coordinator confirms.
func ExampleServe_tcc() {
	_, err := saga.Serve(engine, saga.Participant[Order]{
		Saga: "purchase", Step: "charge", Hold: time.Hour,
		Do: func(ctx context.Context, tx pgx.Tx, o *Order) error {
			tag, err := tx.Exec(ctx, "UPDATE accounts SET held = held + $2 WHERE id = $1 AND cents - held >= $2", o.User, o.Cents)
			if err == nil && tag.RowsAffected() == 0 {
				return saga.Reject("not enough money")
			}
			return err
		},
		Confirm: func(ctx context.Context, tx pgx.Tx, o Order) error {
			_, err := tx.Exec(ctx, "UPDATE accounts SET held = held - $2, cents = cents - $2 WHERE id = $1", o.User, o.Cents)
			return err
		},
		Release: func(ctx context.Context, tx pgx.Tx, o Order) error {
			_, err := tx.Exec(ctx, "UPDATE accounts SET held = held - $2 WHERE id = $1", o.User, o.Cents)
			return err
		},
	})
	if err != nil {
		log.Fatal(err)
	}
}
