//go:build speed

package services

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net"
	"net/url"
	"runtime"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/internal/testkit/natsclient"
	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/outbox"
)

// backlog is so many events with payloads of that size.
type backlog struct{ events, size int }

// nearAndFar runs a benchmark for each backlog, at both distances.
func nearAndFar(b *testing.B, backlogs []backlog, prepare func(*testing.B, backlog) func(*testing.B, time.Duration)) {
	for _, load := range backlogs {
		b.Run(fmt.Sprint(load.size), func(b *testing.B) {
			measure := prepare(b, load)
			for _, roundTrip := range []time.Duration{0, farAway} {
				b.Run(roundTrip.String(), func(b *testing.B) { measure(b, roundTrip) })
			}
		})
	}
}

// perEvent returns what an event costs a consumer that reads n of them, from its start to its end.
// The CPU time includes the proxy of a distant server.
func perEvent(b *testing.B, n int, read func()) func() []figure {
	return func() []figure {
		runtime.GC()
		before, began := ownCPU(b), time.Now()
		read()
		return []figure{inMicroseconds("client", ownCPU(b)-before, n), inMicroseconds("time", time.Since(began), n)}
	}
}

// kafkaReader reads the backlog of a stream, each time as a new group.
type kafkaReader struct {
	*stream
	b      *testing.B
	events int
	opts   []kgo.Opt
}

func fillWithEvents(b *testing.B, load backlog) *stream {
	s, samples := newStream(b, 4), sampleEvents(100, "fields", load.size)
	records := make([]*kgo.Record, load.events)
	for i := range records {
		records[i] = &kgo.Record{Topic: s.name, Key: []byte(strconv.Itoa(i % speedKeys)), Value: samples[i%len(samples)].Payload}
		records[i].Headers = []kgo.RecordHeader{
			{Key: "id", Value: []byte(outbox.NewID().String())},
			{Key: "eventType", Value: []byte("OrderPlaced")},
		}
	}
	must(b, s.client.ProduceSync(b.Context(), records...).FirstErr())
	return s
}

func (s *stream) readerAt(b *testing.B, roundTrip time.Duration, events int) kafkaReader {
	k := kafkaReader{s, b, events, []kgo.Opt{s.brokers}}
	if roundTrip > 0 {
		broker, err := kafka()
		must(b, err)
		distance := netfault.NewDistance(b, broker)
		distance.Set(roundTrip)
		k.opts = append(k.opts, kgo.Dialer(func(ctx context.Context, network, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, network, distance.Addr())
		}))
	}
	return k
}

// bare reads with franz-go alone, in one goroutine, up to so many records at a time.
func (k kafkaReader) bare(atATime int, handle func([]*kgo.Record)) func() []figure {
	return perEvent(k.b, k.events, func() {
		own := []kgo.Opt{kgo.ConsumeTopics(k.name), kgo.ConsumerGroup(k.group()), kgo.FetchIsolationLevel(kgo.ReadCommitted())}
		client, err := kgo.NewClient(append(own, k.opts...)...)
		must(k.b, err)
		defer client.Close()
		for left := k.events; left > 0; {
			fetches := client.PollRecords(k.b.Context(), atATime)
			must(k.b, fetches.Err())
			handle(fetches.Records())
			left -= fetches.NumRecords()
		}
	})
}

// ours reads with one of the two handlers.
func (k kafkaReader) ours(concurrency int, single consume.Handler, batch consume.BatchHandler) func() []figure {
	return perEvent(k.b, k.events, func() {
		m := newMeter(k.events)
		cfg := k.config(consume.Config{Group: k.group(), Concurrency: concurrency})
		var running *member
		if single != nil {
			running = k.run(consume.New(cfg, func(ctx context.Context, r *kgo.Record) error {
				defer m.count(1)
				return k.checked(single(ctx, r))
			}, k.opts...))
		} else {
			running = k.run(consume.NewBatch(cfg, func(ctx context.Context, records []*kgo.Record) error {
				defer m.count(len(records))
				return k.checked(batch(ctx, records))
			}, k.opts...))
		}
		defer running.stop(k.b)
		m.rate(k.b) // waits for the last event
	})
}

// checked fails the benchmark if a handler has failed.
func (k kafkaReader) checked(err error) error {
	if err != nil {
		k.b.Error(err)
	}
	return err
}

type sampleOrder struct {
	Items []struct{ SKU string }
}

// Handlers without a database, against franz-go.
func BenchmarkKafkaPaths(b *testing.B) {
	nearAndFar(b, []backlog{{50_000, 100}, {2000, 5000}}, func(b *testing.B, load backlog) func(*testing.B, time.Duration) {
		s := fillWithEvents(b, load)
		return func(b *testing.B, roundTrip time.Duration) {
			k := s.readerAt(b, roundTrip, load.events)
			nothing := k.bare(0, func([]*kgo.Record) {})
			b.Run("single", func(b *testing.B) {
				interleaveFigures(b, nothing, k.ours(0, func(context.Context, *kgo.Record) error { return nil }, nil))
			})
			b.Run("batch", func(b *testing.B) {
				interleaveFigures(b, nothing, k.ours(0, nil, func(context.Context, []*kgo.Record) error { return nil }))
			})
			b.Run("Router", func(b *testing.B) {
				var router consume.Router
				router.On("OrderPlaced", subscribe.JSON(func(context.Context, event.Event, sampleOrder) error { return nil }))
				interleaveFigures(b, k.bare(0, func(records []*kgo.Record) {
					for _, r := range records {
						must(b, json.Unmarshal(r.Value, &sampleOrder{}))
					}
				}), k.ours(0, router.Handle, nil))
			})
		}
	})
}

// From Kafka to a commit, on one connection, against franz-go and an inbox that is written by hand.
func BenchmarkKafkaToInboxPaths(b *testing.B) {
	db := newDatabase(b, postgres("18"), "")
	newInbox(b, db)
	compare := func(b *testing.B, l *line, events int, bare, ours func() []figure) {
		withPostgres := func(read func() []figure) func() []figure {
			return func() (figures []figure) {
				db.exec("TRUNCATE inbox, effects")
				before := l.backendCPU()
				if l.distance == nil {
					figures = read()
					return append(figures, inMicroseconds("postgres", l.backendCPU()-before, events))
				}
				trips := len(l.distance.During(func() { figures = read() }).Requests)
				return append(figures, figure{"round-trips-of-100", 100 * float64(trips) / float64(events)})
			}
		}
		interleaveFigures(b, withPostgres(bare), withPostgres(ours))
	}
	b.Run("single", func(b *testing.B) {
		nearAndFar(b, []backlog{{100, 100}, {100, 5000}}, func(b *testing.B, load backlog) func(*testing.B, time.Duration) {
			s := fillWithEvents(b, load)
			return func(b *testing.B, roundTrip time.Duration) {
				k, l := s.readerAt(b, roundTrip, load.events), db.line(b, "cache_statement", roundTrip)
				compare(b, l, load.events, k.bare(1, func(records []*kgo.Record) {
					for _, r := range records {
						args := []any{"billing", header(r, "id")}
						must(b, l.commit(bareStatement{bareRemember, args}, bareStatement{effect, args}))
					}
				}), k.ours(1, consume.WithInbox(box.For(l.conn, "billing"), s.bill), nil))
			}
		})
	})
	b.Run("batch", func(b *testing.B) {
		nearAndFar(b, []backlog{{2000, 100}, {2000, 5000}}, func(b *testing.B, load backlog) func(*testing.B, time.Duration) {
			s := fillWithEvents(b, load)
			return func(b *testing.B, roundTrip time.Duration) {
				k, l := s.readerAt(b, roundTrip, load.events), db.line(b, "cache_statement", roundTrip)
				bill := func(ctx context.Context, tx pgx.Tx, records []*kgo.Record) error {
					_, err := tx.Exec(ctx, effectOfAll, "billing", idHeaders(records))
					return err
				}
				compare(b, l, load.events,
					k.bare(100, func(records []*kgo.Record) { must(b, l.bareHandleBatch(idHeaders(records))) }),
					k.ours(1, nil, consume.WithInboxBatch(box.ForBatch(l.conn, "billing"), bill)))
			}
		})
	})
}

func idHeaders(records []*kgo.Record) (ids []string) {
	for _, r := range records {
		ids = append(ids, header(r, "id"))
	}
	return ids
}

// fillWith sends a backlog.
func (j *jetStream) fillWith(load backlog) {
	value := string(sampleEvents(1, "fields", load.size)[0].Payload)
	for i := range load.events {
		j.send(strconv.Itoa(i%speedKeys), value)
	}
	j.flush()
}

// distantURL returns the URL of a proxy with that round trip, unless it is 0.
func distantURL(b *testing.B, direct string, roundTrip time.Duration) string {
	if roundTrip == 0 {
		return direct
	}
	return changed(b, direct, func(u *url.URL) {
		distance := netfault.NewDistance(b, u.Host)
		distance.Set(roundTrip)
		u.Host = distance.Addr()
	})
}

// A handler without work, against nats.go.
func BenchmarkJetStreamPaths(b *testing.B) {
	nearAndFar(b, []backlog{{10_000, 100}, {2000, 5000}}, func(b *testing.B, load backlog) func(*testing.B, time.Duration) {
		near := newJetStream(b, 1)
		near.fillWith(load)
		return func(b *testing.B, roundTrip time.Duration) {
			j := &jetStream{t: b, cluster: near.cluster}
			var err error
			j.js, err = jetstream.New(natsclient.Connect(b, distantURL(b, near.cluster.URL(), roundTrip)).Conn())
			must(b, err)
			j.events, err = j.js.Stream(b.Context(), "events")
			must(b, err)
			interleaveFigures(b,
				perEvent(b, load.events, func() { j.bare(load.events, 20_000, nil) }),
				perEvent(b, load.events, func() { subscribed(b, j, rand.Text(), load.events, nil) }))
		}
	})
}
