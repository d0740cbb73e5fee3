package services

import (
	"database/sql"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/outbox"
)

// idAt returns a UUIDv7 of that time.
func idAt(at time.Time) string {
	return fmt.Sprintf("%08x-%04x", at.UnixMilli()>>16, at.UnixMilli()&0xffff) + outbox.NewID().String()[13:]
}

// addInboxPartition adds the partition of a day in the past, and returns an ID that belongs to it.
func (db *database) addInboxPartition(name string, daysAgo time.Duration) string {
	from := time.Now().Add(-daysAgo * day).Truncate(day)
	db.exec(fmt.Sprintf("CREATE TABLE %s PARTITION OF inbox FOR VALUES FROM ('%.13s') TO ('%.13s')", name, idAt(from), idAt(from.Add(day))))
	return idAt(from.Add(time.Hour))
}

// With partitions, an ID is remembered for as long as Maintain is told, from when it was handled. Its own time does not matter.
func TestInboxPartitions(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		db.exec(box.PartitionedSchema())
		pool := newInbox(t, db)
		expired, late := db.addInboxPartition("expired", 5), db.addInboxPartition("late", 6)
		handle(t, pool, "billing", expired, true)
		handle(t, pool, "billing", "expired, and no UUID", true)
		db.exec("UPDATE inbox SET handled_at = now() - interval '4 days'")
		kept := []string{late, idAt(time.Now().Add(-100 * day)), idAt(time.Now()), "no UUID"}
		for _, id := range kept {
			handle(t, pool, "billing", id, true)
		}
		tables := "SELECT concat_ws(' ', to_regclass('expired'), to_regclass('late'))"

		// An open transaction holds up nothing but the drop of the emptied partition.
		open := connect(t, db.dsn)
		if _, err := open.Exec(t.Context(), "BEGIN; LOCK TABLE ONLY inbox IN ROW EXCLUSIVE MODE"); err != nil {
			t.Fatal(err)
		}
		var removed int64
		eventually(t, "expired events are removed", func() bool { // autovacuum may hold a lock
			n, err := box.Maintain(t.Context(), pool, 2*day)
			if err != nil {
				t.Fatal(err)
			}
			removed += n
			return removed >= 2
		})
		if got := db.query(tables); removed != 2 || got != "expired late" {
			t.Errorf("removed %d events, want 2; partitions %q, want both", removed, got)
		}
		open.Close(t.Context())
		pq, err := sql.Open("postgres", db.dsn)
		if err != nil {
			t.Fatal(err)
		}
		defer pq.Close()
		eventually(t, "the expired partition is dropped", func() bool {
			if _, err := box.MaintainSQL(t.Context(), pq, 2*day); err != nil {
				t.Fatal(err)
			}
			return db.query(tables) == "late"
		})

		for _, id := range kept {
			handle(t, pool, "billing", id, false)
		}
		ahead := time.Now().UTC().Add(6 * day)
		id := idAt(ahead)
		handle(t, pool, "billing", id, true)
		handle(t, pool, "billing", id, false)
		if got, want := db.query("SELECT tableoid::regclass::text FROM inbox WHERE id = $1", id), ahead.Format("inbox_20060102"); got != want {
			t.Errorf("an ID of next week is in %s, want %s", got, want)
		}
	})
}

// All instances of a service maintain the partitions at the same time.
func TestPartitionsOfManyInstances(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		db.exec(box.PartitionedSchema())
		pool := newInbox(t, db)
		db.addInboxPartition("expired", 5)
		eventually(t, "partitions are created and dropped", func() bool {
			var wg sync.WaitGroup
			for range 4 {
				wg.Go(func() {
					if _, err := box.Maintain(t.Context(), pool, day); err != nil {
						t.Error(err)
					}
				})
			}
			wg.Wait()
			return t.Failed() || db.query("SELECT (to_regclass('expired') IS NULL AND count(*) >= 9)::text FROM pg_inherits WHERE inhparent = 'inbox'::regclass") == "true"
		})
	})
}

// Why the inbox has no watermark, that is, one row with the last offset instead of one row for each event. Even with exactly_once, an event
// can come again at a higher offset: here a service writes it again, as it must if the answer to its COMMIT was lost.
func TestAWatermarkWouldHandleDuplicates(t *testing.T) {
	db := newDatabase(t, newest, "")
	pool := newInbox(t, db)
	ferry := db.init("messages: {prefix: outbox, topic: '$.{aggregatetype}'}")
	ferry.entry.ExactlyOnce = true
	w := newWriter(t, outbox.Config{MessagePrefix: "outbox"})
	ev := outbox.Event{ID: outbox.NewID(), AggregateType: "order", AggregateID: "1", Type: "T", Payload: []byte("{}")}
	for range 2 {
		if err := pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error { return w.Write(t.Context(), tx, ev) }); err != nil {
			t.Fatal(err)
		}
	}
	ferry.publish()
	records := db.records(db.name + ".order")
	if len(records) != 2 {
		t.Fatalf("%d records, want the event at two offsets", len(records))
	}
	for i, r := range records {
		handle(t, pool, "billing", header(r, "id"), i == 0)
	}
	db.once(ev.ID.String())
}
