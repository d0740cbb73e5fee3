//go:build speed

package services

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/outbox"
)

var payloadKinds = []string{"repeated", "random", "fields", "escapes", "unicode"}

// samplePayload returns JSON of about that size.
func samplePayload(kind string, size int, random *rand.Rand) []byte {
	words := func(text string) func() any {
		all := strings.Split(text, " ")
		return func() any {
			var sentence strings.Builder
			for sentence.Len() < min(size/2, 500) {
				sentence.WriteString(all[random.IntN(len(all))] + " ")
			}
			return sentence.String()
		}
	}
	next := map[string]func() any{
		// Postgres compresses a row above 2 KB, which is much of its work. With these two kinds it has the least.
		"repeated": func() any { return strings.Repeat("x", size) },
		"random": func() any {
			data := make([]byte, size*3/4)
			for i := range data {
				data[i] = byte(random.Uint32())
			}
			return data
		},
		"fields": func() any {
			sku := fmt.Sprintf("%06x", random.IntN(1<<24))
			return map[string]any{"sku": sku, "n": random.IntN(9), "price": float64(random.IntN(9999)) / 100, "gift": false}
		},
		"escapes": words("\"quoted\" C:\\temp\\new <b>bold</b> line\n tab\t {\"a\":\"b\"} R&D the order was sent"),
		"unicode": words("заказ отправлен 注文 発送 しました Größe geändert παραγγελία 😀 주문 배송"),
	}[kind]
	payload := []byte(`{"items":[`)
	for len(payload) < size {
		item, _ := json.Marshal(next())
		payload = append(append(payload, item...), ',')
	}
	return append(payload[:len(payload)-1], "]}"...)
}

func sampleEvents(n int, kind string, size int) []outbox.Event {
	random := rand.New(rand.NewPCG(1, 1))
	events := make([]outbox.Event, n)
	for i := range events {
		events[i] = placed(string(samplePayload(kind, size, random)))
	}
	return events
}

// plainInsert returns a function that makes an INSERT with a row of VALUES for each event. It checks nothing, and makes the IDs
// as Write does, because the column's default costs more.
func plainInsert(events []outbox.Event, binary bool) func() bareStatement {
	var rows []string
	payloads := make([]any, len(events))
	for i, ev := range events {
		rows = append(rows, fmt.Sprintf("($%d, $%d, $%d, $%d, $%d)", 5*i+1, 5*i+2, 5*i+3, 5*i+4, 5*i+5))
		payloads[i] = string(ev.Payload)
		if binary {
			payloads[i] = ev.Payload
		}
	}
	query := "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES " + strings.Join(rows, ", ")
	return func() bareStatement {
		args := make([]any, 0, 5*len(events))
		for i, ev := range events {
			args = append(args, outbox.NewID().String(), ev.AggregateType, ev.AggregateID, ev.Type, payloads[i])
		}
		return bareStatement{query, args}
	}
}

// write commits the events with Write or WriteSQL.
func (l *line) write(w *outbox.Writer, events []outbox.Event) error {
	if l.conn != nil {
		return l.inPgx(func(tx pgx.Tx) error { return w.Write(l.b.Context(), tx, events...) })
	}
	return l.inSQL(func(tx *sql.Tx) error { return w.WriteSQL(l.b.Context(), tx, events...) })
}

// compareWrite compares a transaction with Write and one with a plain INSERT.
func (l *line) compareWrite(cfg outbox.Config, events []outbox.Event) {
	w, insert := newWriter(l.b, cfg), plainInsert(events, cfg.Binary)
	l.compare("TRUNCATE outbox", func() error { return l.commit(insert()) }, func() error { return l.write(w, events) })
}

// Write of 100 events of 5 KB, for each kind of payload and column.
func BenchmarkWritePayloads(b *testing.B) {
	db := newDatabase(b, postgres("18"), "")
	for _, column := range []string{"json", "jsonb", "text", "bytea"} {
		cfg := outbox.Config{Text: column == "text", Binary: column == "bytea"}
		db.exec("DROP TABLE IF EXISTS outbox; " + newWriter(b, cfg).Schema())
		if column == "jsonb" {
			db.exec("ALTER TABLE outbox ALTER payload TYPE jsonb")
		}
		for _, kind := range payloadKinds {
			b.Run(column+"/"+kind, func(b *testing.B) {
				db.line(b, "cache_statement", 0).compareWrite(cfg, sampleEvents(100, kind, 5000))
			})
		}
	}
}

// The same against a batch of pgx with an INSERT for each event, which costs the client less and Postgres more.
func BenchmarkWriteAgainstABatch(b *testing.B) {
	db, w := newDatabase(b, postgres("18"), ""), newWriter(b, outbox.Config{})
	db.exec(w.Schema())
	for _, kind := range payloadKinds {
		b.Run(kind, func(b *testing.B) {
			l, events := db.line(b, "cache_statement", 0), sampleEvents(100, kind, 5000)
			var inserts []func() bareStatement
			for i := range events {
				inserts = append(inserts, plainInsert(events[i:i+1], false))
			}
			l.compare("TRUNCATE outbox", func() error {
				batch := &pgx.Batch{}
				for _, insert := range inserts {
					s := insert()
					batch.Queue(s.query, s.args...)
				}
				return l.inPgx(func(tx pgx.Tx) error { return tx.SendBatch(b.Context(), batch).Close() })
			}, func() error { return l.write(w, events) })
		})
	}
}

// Each way to write, near and far, with one event and 100, small and large.
func BenchmarkOutboxPaths(b *testing.B) {
	db := newDatabase(b, postgres("18"), "")
	db.exec(newWriter(b, outbox.Config{}).Schema())
	type path func(b *testing.B, roundTrip time.Duration, events []outbox.Event)
	run := func(name string, measure path) {
		for _, roundTrip := range []time.Duration{0, farAway} {
			for _, n := range []int{1, 100} {
				for _, size := range []int{100, 5000} {
					b.Run(fmt.Sprintf("%s/%s/%dx%d", name, roundTrip, n, size), func(b *testing.B) {
						measure(b, roundTrip, sampleEvents(n, "fields", size))
					})
				}
			}
		}
	}
	for _, driver := range []string{"cache_statement", "exec", "simple_protocol", "stdlib", "pq"} {
		run(driver, func(b *testing.B, roundTrip time.Duration, events []outbox.Event) {
			db.line(b, driver, roundTrip).compareWrite(outbox.Config{}, events)
		})
	}
	run("Queue", func(b *testing.B, roundTrip time.Duration, events []outbox.Event) {
		l, w, insert := db.line(b, "cache_statement", roundTrip), newWriter(b, outbox.Config{}), plainInsert(events, false)
		l.compare("TRUNCATE outbox", func() error {
			batch, s := &pgx.Batch{}, insert()
			batch.Queue(s.query, s.args...)
			return l.conn.SendBatch(b.Context(), batch).Close()
		}, func() error {
			batch := &pgx.Batch{}
			must(b, w.Queue(b.Context(), batch, events...))
			return l.conn.SendBatch(b.Context(), batch).Close()
		})
	})
	// The bare statement sends the payloads as one message, which is made beforehand and has no other fields.
	run("messages", func(b *testing.B, roundTrip time.Duration, events []outbox.Event) {
		l, w := db.line(b, "cache_statement", roundTrip), newWriter(b, outbox.Config{MessagePrefix: "outbox"})
		var content []byte
		for _, ev := range events {
			content = append(content, ev.Payload...)
		}
		emit := bareStatement{"SELECT pg_logical_emit_message(true, 'outbox', $1::bytea)", []any{content}}
		l.compare("SELECT", func() error { return l.commit(emit) }, func() error { return l.write(w, events) })
	})
}
