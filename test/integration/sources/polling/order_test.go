package polling

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// A cursor over the order column would lose event 1, and one below xmin would hold up event 2.
func TestLateCommitIsPublished(t *testing.T) {
	each(t, ways, func(t *testing.T, way way) {
		w := toFile(site.New(t)).setUp(way.keys)
		p := w.run()
		late := w.session("BEGIN; SAVEPOINT a;" + insert(1) + "RELEASE a; SAVEPOINT b;" + insert(99) + "ROLLBACK TO b")
		w.Exec(insert(2))
		w.expect("2")
		p.Stop()
		w.Exec(insert(3))
		w.run()
		w.expect("2 3")
		late.do("COMMIT")
		w.expect("2 3 1")
	})
}

// The first transaction has the lower ID and the earlier now(), but writes the later event of the key.
func TestEventsOfAKeyKeepTheOrderOfItsLock(t *testing.T) {
	each(t, ways, func(t *testing.T, way way) {
		w := toFile(site.New(t)).setUp(way.keys)
		w.Exec("CREATE TABLE orders (id int); INSERT INTO orders VALUES (1)")
		const lock = "SELECT FROM orders WHERE id = 1 FOR UPDATE;"
		first := w.session("BEGIN; INSERT INTO orders VALUES (2)")
		w.Exec(lock + insert(1))
		first.do(lock + insert(2) + "COMMIT")
		w.run()
		w.expect("1 2")
	})
}

func TestPreparedTransactionStallsNothing(t *testing.T) {
	t.Parallel()
	pg := site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"max_prepared_transactions": "2", "wal_level": "replica"}})
	w := toFile(site.On(t, pg)).setUp(bySnapshot.keys)
	w.session("BEGIN;" + insert(1) + "PREPARE TRANSACTION 'late'")
	w.Exec(insert(2))
	p := w.run()
	w.expect("2")
	p.Stop()
	w.Check(pg.Restart(t.Context()))
	w.run()
	w.Exec("COMMIT PREPARED 'late'")
	w.expect("2 1")
}

func TestCopyOfARowIsPublished(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t)).setUp(bySnapshot.keys)
	p := w.run()
	w.Exec(insert(1))
	w.expect("1")
	w.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload, xid) SELECT aggregatetype, aggregateid, type, '2', xid FROM outbox;
		INSERT INTO outbox (aggregatetype, aggregateid, type, payload, xid) VALUES ('a', 'k', 't', '3', NULL), ('a', 'k', 't', '4', '99999999999')`)
	w.expect("1 2 3 4")
	p.Stop()
	w.Exec("ALTER TABLE outbox DISABLE TRIGGER walferry_xid")
	w.Do(1, "run", "would never be published")
}

// Each stop is in the middle of one transaction's rows.
func TestLargeTransactionIsResumed(t *testing.T) {
	each(t, []way{bySnapshot, byStatus}, func(t *testing.T, way way) {
		const rows = 6000
		w := toFile(site.New(t))
		w.poll += ", batch: 7"
		w.setUp(way.keys)
		w.Exec(fmt.Sprintf("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'a', 'k', 't', to_json(n) FROM generate_series(1, %d) n", rows))
		for range 3 {
			p := w.run()
			w.awaitCount(min(rows, len(w.Broker.Messages())+1))
			p.Stop()
		}
		w.run()
		for i, r := range w.awaitCount(rows) {
			if r.Value != strconv.Itoa(i+1) {
				t.Fatalf("event %d is %s", i+1, r.Value)
			}
		}
	})
}

func TestLoadArrivesOnceAndInOrder(t *testing.T) {
	each(t, ways, func(t *testing.T, way way) {
		w := toFile(site.New(t))
		w.poll += ", batch: 4"
		w.setUp(way.keys).run()
		load := w.Load(site.InsertOutbox, 400)
		w.awaitCount(400)
		if proof := load.Prove(w.Payloads); len(proof.Duplicated) > 0 {
			t.Error(proof)
		}
	})
}

func TestOldestPostgres(t *testing.T) {
	t.Parallel()
	pg, err := servers.Postgres(t.Context(), servers.PostgresVersions()[0], servers.PostgresOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = pg.Close() })
	for _, way := range []way{bySnapshot, byStatus, ways[4]} {
		w := toFile(site.On(t, pg))
		w.poll += ", batch: 4, notify: events"
		w.setUp(way.keys).run()
		load := w.Load(site.InsertOutbox, 400)
		w.awaitCount(100)
		load.Prove(w.Payloads)
		w.Do(0, "doctor")
	}
}
