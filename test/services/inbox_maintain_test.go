package services

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/inbox"
	"github.com/walferry/walferry/outbox"
)

const day = 24 * time.Hour

// An event that fails rolls its batch back. One by one, the others take effect.
func TestOneBadEventInABatch(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		pool := newInbox(t, db)
		handle(t, pool, "billing", "3", true)
		ids := []string{"5", "4", "3", "bad", "2", "2", "1"}
		each := func(id string) func(tx pgx.Tx) error {
			return func(tx pgx.Tx) error {
				if id == "bad" {
					return errors.New("a bad event")
				}
				return work(t, "billing", id)(tx)
			}
		}
		n, err := box.HandleBatch(t.Context(), pool, "billing", ids, func(tx pgx.Tx, fresh []int) error {
			if !slices.Equal(fresh, []int{0, 1, 3, 4, 6}) {
				t.Errorf("new are %v", fresh)
			}
			for _, i := range fresh {
				if err := each(ids[i])(tx); err != nil {
					return err
				}
			}
			return nil
		})
		if n != 0 || err == nil {
			t.Errorf("the batch: %d new, %v", n, err)
		}
		db.once("3")
		for _, id := range ids {
			if _, err := box.Handle(t.Context(), pool, "billing", id, each(id)); (err != nil) != (id == "bad") {
				t.Errorf("%s: %v", id, err)
			}
		}
		db.once("1", "2", "3", "4", "5")
	})
}

// Batches that share events in another order wait for each other, without a deadlock.
func TestBatchesInAnyOrder(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		pool := newInbox(t, db)
		var all []string
		var wg sync.WaitGroup
		for round := range 20 {
			var ids []string
			for i := range 100 {
				ids = append(ids, fmt.Sprint(round, "-", i))
			}
			all = append(all, ids...)
			for range 2 {
				batch := slices.Clone(ids)
				slices.Reverse(ids)
				wg.Go(func() {
					_, err := box.HandleBatch(t.Context(), pool, "billing", batch, func(tx pgx.Tx, fresh []int) error {
						for _, i := range fresh {
							if err := work(t, "billing", batch[i])(tx); err != nil {
								return err
							}
						}
						return nil
					})
					if err != nil {
						t.Error(err)
					}
				})
			}
		}
		wg.Wait()
		db.once(all...)
		if n := db.query("SELECT deadlocks::text FROM pg_stat_database WHERE datname = current_database()"); n != "0" {
			t.Errorf("%s deadlocks", n)
		}
	})
}

// Each consumer handles each event.
func TestInboxOfSeveralConsumers(t *testing.T) {
	db := newDatabase(t, newest, "")
	pool := newInbox(t, db)
	handle(t, pool, "billing", "1", true)
	handle(t, pool, "mail", "1", true)
	handle(t, pool, "billing", "1", false)
	db.once("1", "1")
	for _, unnamed := range [][2]string{{"", "1"}, {"billing", ""}} {
		if fresh, err := box.Handle(t.Context(), pool, unnamed[0], unnamed[1], work(t, "", "")); fresh || err == nil {
			t.Errorf("%q is accepted", unnamed)
		}
	}
}

// IDs are known for as long as Maintain is told to keep them, whatever day they are from. Later they are new.
func TestInboxRetention(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		pool := newInbox(t, db)
		handle(t, pool, "billing", "old", true)
		handle(t, pool, "billing", "older", true)
		db.exec("UPDATE inbox SET handled_at = now() - CASE id WHEN 'old' THEN interval '47 hours' ELSE interval '49 hours' END")
		handle(t, pool, "billing", "older", false)
		if n, err := box.Maintain(t.Context(), pool, 2*day); n != 1 || err != nil {
			t.Errorf("removed %d, %v", n, err)
		}
		handle(t, pool, "billing", "old", false)
		handle(t, pool, "billing", "older", true)
		if _, err := box.Maintain(t.Context(), pool, 14); err == nil {
			t.Error("14 ns are accepted")
		}
	})
}

// Maintain steps aside for another one, and events are handled meanwhile, also if a transaction stays open.
func TestMaintainBesideHandle(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		pool := newInbox(t, db)
		const many = 20000
		old := func() {
			db.exec("INSERT INTO inbox SELECT 'billing', gen_random_uuid()::text, now() - interval '9 days' FROM generate_series(1, $1::int)", many)
		}
		old()
		open, err := db.conn.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := box.Seen(t.Context(), open, "billing", "open"); err != nil {
			t.Fatal(err)
		}
		removed := make(chan int64)
		for range 3 {
			go func() {
				n, err := box.Maintain(t.Context(), pool, day)
				if err != nil {
					t.Error(err)
				}
				removed <- n
			}()
		}
		var sum int64
		for i, running := 0, 3; running > 0; i++ {
			select {
			case n := <-removed:
				sum += n
				running--
			default:
				handle(t, pool, "billing", fmt.Sprint(i), true)
			}
		}
		if err := open.Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
		if sum == 0 || sum > many {
			t.Errorf("removed %d of %d", sum, many)
		}
		if _, err := box.Maintain(t.Context(), pool, day); err != nil {
			t.Fatal(err)
		}
		if n := db.query("SELECT count(*)::text FROM inbox WHERE handled_at < now() - interval '1 day'"); n != "0" {
			t.Errorf("%s events are left", n)
		}
	})
}

// The table and its only index stop growing, because Postgres uses the room of removed events again.
func TestInboxSizeIsBounded(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		newInbox(t, db)
		var sizes []string
		var first, last int
		for round := range 9 {
			batch := &pgx.Batch{} // half of the IDs are UUIDv7, the others random
			for range 8 {
				ids := make([]string, 250)
				for i := range ids {
					ids[i] = outbox.NewID().String()
				}
				batch.Queue("INSERT INTO inbox SELECT 'billing', unnest($1::text[])", ids)
				batch.Queue("INSERT INTO inbox SELECT 'mail', gen_random_uuid()::text FROM generate_series(1, 250)")
			}
			if err := db.conn.SendBatch(t.Context(), batch).Close(); err != nil {
				t.Fatal(err)
			}
			db.exec("UPDATE inbox SET handled_at = handled_at - interval '1 day'")
			if _, err := box.Maintain(t.Context(), db.conn, 3*day-time.Hour); err != nil {
				t.Fatal(err)
			}
			db.exec("VACUUM inbox")
			size := db.query("SELECT pg_total_relation_size('inbox')::text")
			sizes = append(sizes, size)
			_, _ = fmt.Sscan(size, &last)
			if round == 4 {
				first = last
			}
		}
		if last > first*5/4 {
			t.Errorf("it grows: %s", strings.Join(sizes, " "))
		}
	})
}

// Errors say what to do, and another table can have another schema.
func TestInboxErrors(t *testing.T) {
	db := newDatabase(t, newest, "")
	role := db.name + "_service"
	db.exec("CREATE ROLE " + role + " LOGIN")
	t.Cleanup(func() { _, _ = db.conn.Exec(context.Background(), "DROP OWNED BY "+role+"; DROP ROLE "+role) })
	service := connect(t, changed(t, db.dsn, func(u *url.URL) { u.User = url.User(role) }))
	other := inbox.Inbox{Table: `Shop.in"box`}
	fails := func(want string) {
		t.Helper()
		nothing := func(pgx.Tx, []int) error { return nil }
		_, one := other.Handle(t.Context(), service, "billing", "1", func(pgx.Tx) error { return nil })
		_, many := other.HandleBatch(t.Context(), service, "billing", []string{"1"}, nothing)
		_, maintain := other.Maintain(t.Context(), service, day)
		for _, err := range []error{one, many, maintain} {
			if got := fmt.Sprint(err); want == "" && err != nil || !strings.Contains(got, want) {
				t.Errorf("%v, want %q", err, want)
			}
		}
	}
	fails("run Inbox.Schema in a migration")
	db.exec(`CREATE SCHEMA "Shop"; GRANT USAGE ON SCHEMA "Shop" TO ` + role)
	db.exec(other.Schema())
	db.exec(`INSERT INTO "Shop"."in""box" VALUES ('billing', 'old', now() - interval '2 days')`)
	fails(`GRANT SELECT, INSERT, DELETE ON "Shop"."in""box"`)
	db.exec(`GRANT SELECT, INSERT, DELETE ON "Shop"."in""box" TO ` + role)
	fails("")
}
