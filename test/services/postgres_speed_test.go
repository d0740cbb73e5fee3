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
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/inbox"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/outbox"
)

// durable returns a database whose commits wait for the disk, as they do in production.
func durable(b *testing.B) *database {
	b.Helper()
	pg, err := servers.Postgres(b.Context(), "18", servers.PostgresOptions{Fsync: true})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { pg.Close() })
	return newDatabase(b, func() (string, error) { return pg.DSN("postgres"), nil }, "")
}

// repeat runs a transaction again and again for a second, and returns its durations, sorted.
func repeat(b *testing.B, transaction func() error) (took []time.Duration) {
	b.Helper()
	for began := time.Now(); time.Since(began) < time.Second; {
		start := time.Now()
		if err := transaction(); err != nil {
			b.Fatal(err)
		}
		took = append(took, time.Since(start))
	}
	slices.Sort(took)
	return took
}

// perSecond measures the events per second of a transaction with so many events.
func perSecond(b *testing.B, events int, transaction func() error) func() float64 {
	return func() float64 { return float64(events * len(repeat(b, transaction))) }
}

// handleOne handles a new event, with one INSERT.
func (db *database) handleOne() error {
	id := outbox.NewID().String()
	_, err := box.Handle(db.t.Context(), db.conn, "billing", id, work(db.t, "billing", id))
	return err
}

func BenchmarkInbox(b *testing.B) {
	db := durable(b)
	newInbox(b, db)
	interleave(b, "one INSERT, with the inbox and without", "single", perSecond(b, 1, func() error {
		return pgx.BeginFunc(b.Context(), db.conn, work(b, "billing", outbox.NewID().String()))
	}), perSecond(b, 1, db.handleOne))
	interleave(b, "batches of 100 and singles", "batch", perSecond(b, 1, db.handleOne), perSecond(b, 100, func() error {
		ids := make([]string, 100)
		for i := range ids {
			ids[i] = outbox.NewID().String()
		}
		_, err := box.HandleBatch(b.Context(), db.conn, "billing", ids, func(tx pgx.Tx, fresh []int) error {
			batch := &pgx.Batch{}
			for _, i := range fresh {
				batch.Queue(effect, "billing", ids[i])
			}
			return tx.SendBatch(b.Context(), batch).Close()
		})
		return err
	}))
}

func BenchmarkInboxAgainstTheRelease(b *testing.B) {
	const n = 10_000
	v, db := buildVersions(b, "inboxrate"), durable(b)
	newInbox(b, db)
	brokers, _ := kafka()
	for _, c := range []struct{ ids, timeout string }{{"UUIDs", "0s"}, {"UUIDs", "10s"}, {"serials", "0s"}, {"tenants", "0s"}} {
		s := newStream(b, 4)
		records := make([]*kgo.Record, n)
		for i := range records {
			key := []byte(outbox.NewID().String())
			headers := map[string][]kgo.RecordHeader{
				"UUIDs":   {{Key: "id", Value: key}},
				"serials": {{Key: "id", Value: fmt.Append(nil, i)}},
				"tenants": {{Key: "id", Value: fmt.Append(nil, i/20)}, {Key: tableHeader, Value: fmt.Appendf(nil, "shop/tenant_%d.outbox", i%20)}},
			}
			records[i] = &kgo.Record{Topic: s.name, Key: key, Value: []byte("{}"), Headers: headers[c.ids]}
		}
		must(b, s.client.ProduceSync(b.Context(), records...).FirstErr())

		v.compare("a consumer with "+c.ids+" and the Timeout "+c.timeout, c.ids+"-"+c.timeout, func() []string {
			db.exec("TRUNCATE inbox, effects")
			return []string{"-brokers", brokers, "-topic", s.name, "-dsn", db.dsn, "-records", fmt.Sprint(n), "-timeout", c.timeout}
		})
	}
}

// The transactions take turns, so that a busy machine slows all alike. Behind a wrapper, BEGIN travels alone.
func BenchmarkInboxLimits(b *testing.B) {
	db := durable(b)
	pool := newInbox(b, db)
	wrapper := struct{ inbox.Beginner }{pool}
	limited, cancel := context.WithTimeout(b.Context(), time.Hour)
	defer cancel()
	handle := func(ctx context.Context, db inbox.Beginner) time.Duration {
		id := outbox.NewID().String()
		began := time.Now()
		_, err := box.Handle(ctx, db, "billing", id, effectOf(ctx, "billing", id))
		must(b, err)
		return time.Since(began)
	}
	medianRate := func(took []time.Duration) float64 {
		slices.Sort(took)
		return 1 / took[len(took)/2].Seconds()
	}
	for name, beginner := range map[string]inbox.Beginner{"pool": pool, "wrapper": wrapper} {
		var with []time.Duration
		interleave(b, "a "+name+" with limits, and a wrapper without", name, func() float64 {
			var without []time.Duration
			with = nil
			for range 2000 {
				without = append(without, handle(b.Context(), wrapper))
				with = append(with, handle(limited, beginner))
			}
			return medianRate(without)
		}, func() float64 { return medianRate(with) })
	}
}

func BenchmarkDuringCleanup(b *testing.B) {
	for name, schema := range map[string]string{"plain": box.Schema(), "partitioned": box.PartitionedSchema()} {
		db := durable(b)
		db.exec(schema)
		pool := newInbox(b, db)
		p99 := func() float64 {
			took := repeat(b, db.handleOne)
			return float64(took[len(took)*99/100].Microseconds())
		}
		interleave(b, name+" inbox: p99 in µs with a cleanup of 200,000 events and without", name+"-p99", func() float64 {
			db.exec("DROP TABLE inbox;" + schema)
			id := idAt(time.Now().Add(-5 * day))
			if name == "partitioned" {
				id = db.addInboxPartition("expired", 5)
			}
			if _, err := box.Maintain(b.Context(), pool, 10*day); err != nil {
				b.Fatal(err)
			}
			db.exec(fmt.Sprintf("INSERT INTO inbox SELECT 'billing', '%.24s' || lpad(i::text, 12, '0'), now() - interval '5 days' FROM generate_series(1, 200000) i", id))
			db.exec("CHECKPOINT")
			return p99()
		}, func() float64 {
			ctx, cancel := context.WithCancel(b.Context())
			done := make(chan error)
			go func() { _, err := box.Maintain(ctx, pool, day); done <- err }()
			during := p99()
			cancel()
			if err := <-done; err != nil && !errors.Is(err, context.Canceled) {
				b.Fatal(err)
			}
			return during
		})
	}
}

func BenchmarkWrite(b *testing.B) {
	db, w := durable(b), newWriter(b, outbox.Config{})
	db.exec(w.Schema())
	ev := outbox.Event{AggregateType: "order", AggregateID: "42", Type: "OrderPlaced", Payload: []byte(`{"order": 42, "total": "99.50"}`)}
	in := func(write func(pgx.Tx) error) func() float64 {
		return perSecond(b, 1, func() error { return pgx.BeginFunc(b.Context(), db.conn, write) })
	}
	interleave(b, "outbox.Write and a hand-written INSERT", "rate", in(func(tx pgx.Tx) error {
		_, err := tx.Exec(b.Context(), "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ($1, $2, $3, $4)",
			ev.AggregateType, ev.AggregateID, ev.Type, ev.Payload)
		return err
	}), in(func(tx pgx.Tx) error { return w.Write(b.Context(), tx, ev) }))
}
