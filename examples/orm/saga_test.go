package orm

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
	"github.com/walferry/walferry/saga/sagatest"
)

// A saga is started, cancelled and read in a transaction of GORM. The first attempt is rolled back.
func TestSagaWithGORM(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx := t.Context()
	pg, err := servers.Postgres(ctx, "18", servers.PostgresOptions{})
	must(err)
	defer pg.Close()
	pool, err := pgxpool.New(ctx, pg.DSN("postgres"))
	must(err)
	defer pool.Close()
	w, err := outbox.New(outbox.Config{})
	must(err)
	network := sagatest.New(t)
	engine := network.Add(saga.Config{DB: pool, Outbox: w, Router: new(subscribe.Router)}, nil)
	billing, err := saga.Define(engine, saga.Definition[invoice]{Name: "billing", Steps: []saga.Step{{Name: "charge", To: "payment", Timeout: time.Hour}}})
	must(err)

	for _, prepare := range []bool{false, true} {
		g, err := gorm.Open(postgres.Open(pg.DSN("postgres")), &gorm.Config{PrepareStmt: prepare})
		must(err)
		id := fmt.Sprint(prepare)
		for _, failure := range []error{errors.New("once"), nil} {
			err := g.Transaction(func(tx *gorm.DB) error {
				plain := tx.Statement.ConnPool.(saga.SQLTx)
				started, err := billing.StartSQL(ctx, plain, id, invoice{30})
				must(err)
				must(billing.CancelSQL(ctx, plain, id, "not wanted"))
				s, err := billing.GetSQL(ctx, plain, id)
				must(err)
				if !started || s.State != saga.Compensating || s.Data.Cents != 30 {
					t.Errorf("got %v and %+v, want a new saga of 30 cents that is being compensated", started, s)
				}
				return failure
			})
			if !errors.Is(err, failure) {
				t.Errorf("got %v, want %v", err, failure)
			}
		}
		if got := len(network.Take()); got != 2 {
			t.Errorf("got %d commands, want one do and one undo", got)
		}
	}
}
