package main

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/saga"
)

// sell has the arguments DSN URL. It starts a saga whose order lines have prices, and coordinates it.
func sell(ctx context.Context, args []string) {
	type line struct {
		SKU   string
		Cents int
	}
	type sale struct{ Lines []line }
	s := newService(ctx, args[0], "coordinator")
	steps := []saga.Step{{Name: "pick", To: "stock", Timeout: time.Hour}}
	coordinator := must(saga.Define(s.Engine, saga.Definition[sale]{Name: "sale", Steps: steps}))
	s.asTenant(ctx, func(ctx context.Context, tx pgx.Tx) error {
		_, err := coordinator.Start(ctx, tx, "1", sale{[]line{{"a", 3000}, {"b", 1200}}})
		return err
	})
	s.serve(ctx, args[1], "coordinator", "sale")
}

// pick has the arguments DSN URL. It edits an order line of that saga, and does not know the prices.
func pick(ctx context.Context, args []string) {
	type list struct{ Lines []struct{ SKU, Bin string } }
	s := newService(ctx, args[0], "participant")
	must(saga.Serve(s.Engine, saga.Participant[list]{
		Saga: "sale", Step: "pick",
		Do: func(_ context.Context, _ pgx.Tx, l *list) error {
			l.Lines[0].Bin = "7"
			return nil
		},
		Undo: func(context.Context, pgx.Tx, list) error { return nil },
	}))
	s.serve(ctx, args[1], "participant", "stock")
}
