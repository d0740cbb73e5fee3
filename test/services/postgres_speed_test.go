//go:build speed

package services

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/outbox"
)

// durable returns a database whose commits wait for the disk, as they do in production.
func durable(t *testing.T) *database {
	t.Helper()
	pg, err := servers.Postgres(t.Context(), "18", servers.PostgresOptions{Fsync: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { pg.Close() })
	return newDatabase(t, func() (string, error) { return pg.DSN("postgres"), nil }, "")
}

// repeat runs a transaction again and again for a second, and returns its durations, sorted.
func repeat(t *testing.T, transaction func() error) (took []time.Duration) {
	t.Helper()
	for began := time.Now(); time.Since(began) < time.Second; {
		start := time.Now()
		if err := transaction(); err != nil {
			t.Fatal(err)
		}
		took = append(took, time.Since(start))
	}
	slices.Sort(took)
	return took
}

// perSecond measures the events per second of a transaction with so many events.
func perSecond(t *testing.T, events int, transaction func() error) func() float64 {
	return func() float64 { return float64(events * len(repeat(t, transaction))) }
}

// handleOne handles a new event, with one INSERT.
func (db *database) handleOne() error {
	id := outbox.NewID().String()
	_, err := box.Handle(db.t.Context(), db.conn, "billing", id, work(db.t, "billing", id))
	return err
}

func TestSpeedOfTheInbox(t *testing.T) {
	db := durable(t)
	newInbox(t, db)
	interleave(t, "one INSERT, with the inbox and without", 0.9, perSecond(t, 1, func() error {
		return pgx.BeginFunc(t.Context(), db.conn, work(t, "billing", outbox.NewID().String()))
	}), perSecond(t, 1, db.handleOne))
	interleave(t, "batches of 100 and singles", 8, perSecond(t, 1, db.handleOne), perSecond(t, 100, func() error {
		ids := make([]string, 100)
		for i := range ids {
			ids[i] = outbox.NewID().String()
		}
		_, err := box.HandleBatch(t.Context(), db.conn, "billing", ids, func(tx pgx.Tx, fresh []int) error {
			batch := &pgx.Batch{}
			for _, i := range fresh {
				batch.Queue(effect, "billing", ids[i])
			}
			return tx.SendBatch(t.Context(), batch).Close()
		})
		return err
	}))
}

func TestSpeedDuringCleanup(t *testing.T) {
	for name, schema := range map[string]string{"plain": box.Schema(), "partitioned": box.PartitionedSchema()} {
		db := durable(t)
		db.exec(schema)
		pool := newInbox(t, db)
		p99 := func() float64 {
			took := repeat(t, db.handleOne)
			return float64(took[len(took)*99/100].Microseconds())
		}
		interleave(t, name+" inbox: p99 in µs with a cleanup of 200,000 events and without", 1.1, func() float64 {
			db.exec("DROP TABLE inbox;" + schema)
			id := idAt(time.Now().Add(-5 * day))
			if name == "partitioned" {
				id = db.addInboxPartition("expired", 5)
			}
			if _, err := box.Maintain(t.Context(), pool, 10*day); err != nil {
				t.Fatal(err)
			}
			db.exec(fmt.Sprintf("INSERT INTO inbox SELECT 'billing', '%.24s' || lpad(i::text, 12, '0'), now() - interval '5 days' FROM generate_series(1, 200000) i", id))
			db.exec("CHECKPOINT")
			return p99()
		}, func() float64 {
			ctx, cancel := context.WithCancel(t.Context())
			done := make(chan error)
			go func() { _, err := box.Maintain(ctx, pool, day); done <- err }()
			during := p99()
			cancel()
			if err := <-done; err != nil && !errors.Is(err, context.Canceled) {
				t.Fatal(err)
			}
			return during
		})
	}
}

func TestSpeedOfWrite(t *testing.T) {
	db, w := durable(t), newWriter(t, outbox.Config{})
	db.exec(w.Schema())
	ev := outbox.Event{AggregateType: "order", AggregateID: "42", Type: "OrderPlaced", Payload: []byte(`{"order": 42, "total": "99.50"}`)}
	in := func(write func(pgx.Tx) error) func() float64 {
		return perSecond(t, 1, func() error { return pgx.BeginFunc(t.Context(), db.conn, write) })
	}
	interleave(t, "outbox.Write and a hand-written INSERT", 1, in(func(tx pgx.Tx) error {
		_, err := tx.Exec(t.Context(), "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ($1, $2, $3, $4)",
			ev.AggregateType, ev.AggregateID, ev.Type, ev.Payload)
		return err
	}), in(func(tx pgx.Tx) error { return w.Write(t.Context(), tx, ev) }))
}
