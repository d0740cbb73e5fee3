package orm

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jmoiron/sqlx"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/consumetest"
	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/inbox"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/outbox/outboxtest"
)

type invoice struct{ Cents int }

// With each library, an event fails once after its work, and then comes twice. One row and one new event remain.
func TestRecipes(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	pg, err := servers.Postgres(t.Context(), "18", servers.PostgresOptions{})
	must(err)
	defer pg.Close()
	conn, err := pgx.Connect(t.Context(), pg.DSN("postgres"))
	must(err)
	w, err := outbox.New(outbox.Config{})
	must(err)
	db := sqlx.MustOpen("pgx", pg.DSN("postgres"))
	defer db.Close()
	db.MustExec("CREATE TABLE invoices (cents int);" + w.Schema() + ";" + inbox.Inbox{}.Schema())

	issued := outbox.Event{AggregateType: "invoice", AggregateID: "42", Type: "InvoiceIssued", Payload: []byte("{}")}
	var router consume.Router
	var failure error
	router.On("sqlx", subscribe.JSON(subscribe.Once(InboxSQLX(db, "billing"), func(ctx context.Context, tx *sqlx.Tx, _ event.Event, row invoice) error {
		return errors.Join(tx.GetContext(ctx, &row, "INSERT INTO invoices VALUES ($1) RETURNING cents", row.Cents), w.WriteTx(ctx, tx, issued), failure)
	})))
	for _, prepare := range []bool{false, true} {
		g, err := gorm.Open(postgres.New(postgres.Config{Conn: db.DB}), &gorm.Config{PrepareStmt: prepare})
		must(err)
		if WriteGORM(g, w, issued) == nil {
			t.Error("an event was written outside of a transaction")
		}
		must(g.Transaction(func(tx *gorm.DB) error { return WriteGORM(tx, w, issued, issued) }))
		router.On(fmt.Sprint("GORM ", prepare), subscribe.JSON(subscribe.Once(InboxGORM(g, "billing"), func(_ context.Context, tx *gorm.DB, _ event.Event, row invoice) error {
			return errors.Join(tx.Create(&row).Error, WriteGORM(tx, w, issued), failure)
		})))
	}
	for i, name := range []string{"sqlx", "GORM false", "GORM true"} {
		e := consumetest.Event(t, name, "42", invoice{i})
		written := outboxtest.Written(t, w, conn, func() {
			for _, failure = range []error{errors.New("once"), nil, nil} {
				if err := consumetest.Deliver(t.Context(), router.Handle, e); !errors.Is(err, failure) {
					t.Errorf("%s: got %v, want %v", name, err, failure)
				}
			}
		})
		var rows int
		must(db.Get(&rows, "SELECT count(*) FROM invoices WHERE cents = $1", i))
		if rows != 1 || len(written) != 1 {
			t.Errorf("%s: got %d rows and %d events, want one of each", name, rows, len(written))
		}
	}

	db.MustExec(`ALTER TABLE invoices ADD limited boolean
		DEFAULT ('0' NOT IN (current_setting('lock_timeout'), current_setting('idle_in_transaction_session_timeout')));
		TRUNCATE invoices`)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, name := range []string{"sqlx", "GORM false", "GORM true"} {
		must(consumetest.Deliver(ctx, router.Handle, consumetest.Event(t, name, "43", invoice{1})))
	}
	var limited int
	must(db.Get(&limited, "SELECT count(*) FROM invoices WHERE limited"))
	if limited != 3 {
		t.Errorf("with a deadline, %d of 3 transactions had limits", limited)
	}
}
