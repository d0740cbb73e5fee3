package stream

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/world"
)

// null is a payload that is NULL.
const null = "\x00"

func TestValuesKeepTheirBytes(t *testing.T) {
	world.Parallel(t)
	types := []struct {
		name     string
		payloads []string
	}{
		{"text", []string{"", " ", "🐘 → 👩‍👩‍👧‍👦", "\x01\x02\x1f\x7f\u0085\u2028\ufeff\U0010ffff", "\\x00 \\N \t\r\n\\", "{not JSON", null}},
		{"json", []string{`{"nul": "\u0000", "half": "\ud800"}`, "{ \"b\" :1,\t\"a\":2, \"a\":3 }\n", `"🐘"`, `1e400`, "null", null}},
		{"jsonb", []string{`{"b": 1,   "a": 2, "a": 3}`, `1e400`, `-0.10`, `"\u00e4\t🐘"`, `""`, "null", null}},
		{"varchar(5)", []string{"äöü", null}},
		{"numeric", []string{"0.10000", "NaN", "-12345678901234567890.5", null}},
		{"float8", []string{"0.1", "1e-300", "Infinity", "0.30000000000000004", null}},
		{"text[]", []string{`{"a,b","",NULL,"\"quoted\""}`, null}},
		{"mood", []string{"très bien", null}},
		{"document", []string{`{"a":   1}`, null}},
	}
	keys := []string{"k", "", " ", "🐘", "new\nline\t\"quoted\" \\ \x01", world.Noise(100_000, 1), strings.Repeat("ключ", 1000)}
	world.OnEveryPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, "", world.Outboxes(len(types)))
		w.Exec("CREATE TYPE mood AS ENUM ('très bien'); CREATE DOMAIN document AS jsonb")
		for i, typ := range types {
			w.Exec(fmt.Sprintf(`CREATE TABLE outbox_%d (at timestamptz DEFAULT 'infinity', id text, until date DEFAULT '-infinity', aggregatetype text,
				old timestamp DEFAULT '4713-01-01 BC', aggregateid text, moods mood[] DEFAULT '{très bien}', type text, payload %s)`, i, typ.name))
		}
		w.Setup()
		var want []world.Content
		for i, typ := range types {
			for j, payload := range typ.payloads {
				var value any = payload
				if payload == null {
					value = nil
				}
				want = world.Concat(want, w.Emit(fmt.Sprintf("INSERT INTO outbox_%d (id, aggregatetype, aggregateid, payload) VALUES ($1, 'order', $2, $3)", i)+world.Returning,
					fmt.Sprintf("%s %d", typ.name, j), keys[(i+j)%len(keys)], value))
			}
		}
		w.DrainAll()
		w.MustPublish("order", want)
		for _, r := range w.Records() {
			if r.Key == nil {
				t.Errorf("the empty key of event %s became none", world.Header(r, "id"))
			}
		}
	})
}

// The value of a bytea payload is its bytes, not a text form of them.
func TestByteaPayloads(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, "", world.Outboxes(2))
		w.Exec("CREATE DOMAIN protobuf AS bytea; CREATE DOMAIN cloud_event AS protobuf NOT NULL")
		var want []world.Content
		for i, typ := range []string{"bytea", "cloud_event"} {
			w.Exec(fmt.Sprintf("CREATE TABLE outbox_%d (id text, aggregatetype text, aggregateid text, type text, payload %s)", i, typ))
		}
		w.Setup()
		insert := func(table int, payload any) {
			events := w.Emit(fmt.Sprintf("INSERT INTO outbox_%d VALUES ('1', 'order', 'k', 'T', $1)", table)+
				" RETURNING id, aggregateid, encode(payload, 'hex')", payload)
			b, err := hex.DecodeString(events[0].Value)
			if err != nil {
				t.Fatal(err)
			}
			events[0].Value = string(b)
			want = world.Concat(want, events)
		}
		all := make([]byte, 256)
		for i := range all {
			all[i] = byte(i)
		}
		for table := range 2 {
			for _, payload := range [][]byte{all, {}, {0}, []byte(`\x00`), []byte(world.Noise(100_000, 1))} {
				insert(table, payload)
			}
		}
		insert(0, nil)
		w.DrainAll()
		w.MustPublish("order", want)
	})
}

// A JSON string of a message stands for its text, in which even NUL may be.
func TestValuesOfMessages(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.New(t, admin, nil)
		var want []world.Content
		for i, payload := range []struct{ json, value string }{
			{`"a\u0000b\n\"\\\/\ud83d\udc18🐘"`, "a\x00b\n\"\\/🐘🐘"},
			{`{ "raw":  "\u0000", "raw": 1e400 }`, `{ "raw":  "\u0000", "raw": 1e400 }`},
			{`""`, ""},
			{`"` + strings.Repeat("🐘", 250_000) + `"`, strings.Repeat("🐘", 250_000)},
			{`-1.50`, `-1.50`},
			{`[1, 2]`, `[1, 2]`},
			{`false`, `false`},
			{`null`, `null`},
		} {
			w.Exec("SELECT pg_logical_emit_message(true, 'outbox', $1::text)",
				fmt.Sprintf(` {"id": %d, "type": null, "aggregatetype": "order", "more": [{}], "aggregateid": "k\u0000🐘", "payload": %s} `, i, payload.json))
			want = append(want, world.Content{ID: fmt.Sprint(i), Key: "k\x00🐘", Value: payload.value})
		}
		w.DrainAll()
		w.MustPublish("order", want)
	})
}

// Names of any kind, keys and ids of other types, and headers as configured.
func TestMappedNamesTypesAndHeaders(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, "", func(c *config.Config) {
			prefix := c.Databases[0].Slot
			columns := config.Columns{"Event ID", "aggregate-Type", `"Key"`, "SELECT", "größe 🐘"}
			c.Databases[0].Publication = `Wal"Ferry's`
			c.Databases[0].Outbox = []config.Outbox{
				{Table: "Sales Dept.Out'Box", Routing: config.Routing{Columns: columns, Topic: prefix + ".constant", Headers: map[string]string{"ce_type": "SELECT"}}},
				{Table: "Sales Dept.out'box", Routing: config.Routing{Columns: columns, Topic: prefix + ".{aggregatetype}.v1"}},
			}
			c.Databases[0].Messages[0].Headers = map[string]string{"event-type": "type"}
			c.Kafka.PositionHeader = ""
		})
		w.Exec(`CREATE SCHEMA "Sales Dept"`)
		for _, table := range []string{`"Sales Dept"."Out'Box" ("größe 🐘" jsonb, "Event ID" bigint, "aggregate-Type" text, `, `"Sales Dept"."out'box" ("größe 🐘" text, "Event ID" uuid, "aggregate-Type" name, `} {
			key := "bigint"
			if strings.Contains(table, "uuid") {
				key = "uuid"
			}
			w.Exec("CREATE TABLE " + table + `payload text DEFAULT 'not the payload', "SELECT" text, """Key""" ` + key + ")")
		}
		w.Setup()
		constant := w.Emit(`INSERT INTO "Sales Dept"."Out'Box" VALUES ('{"a":1}', -9223372036854775808, 'whatever ☂', DEFAULT, 'Placed', 42), ('2', 7, '', DEFAULT, NULL, -1)
			RETURNING "Event ID"::text, """Key"""::text, "größe 🐘"::text`)
		templated := w.Emit(`INSERT INTO "Sales Dept"."out'box" VALUES ('v', gen_random_uuid(), 'In_voice-2.x', DEFAULT, 'Sent', gen_random_uuid())
			RETURNING "Event ID"::text, """Key"""::text, "größe 🐘"`)
		w.Exec(`SELECT pg_logical_emit_message(true, 'outbox', '{"id":"m","aggregatetype":"order","aggregateid":"k","type":"Emitted","payload":1}')`)
		w.DrainAll()
		w.MustPublish("constant", constant)
		w.MustPublish("In_voice-2.x.v1", templated)
		w.MustPublish("order", []world.Content{{ID: "m", Key: "k", Value: "1"}})
		var headers []string
		for _, r := range w.Records() {
			for _, h := range r.Headers {
				headers = append(headers, h.Key+"="+string(h.Value))
			}
		}
		slices.Sort(headers)
		want := []string{"ce_type=Placed", "event-type=Emitted", "id=-9223372036854775808", "id=7", "id=" + templated[0].ID, "id=m"}
		slices.Sort(want)
		if !slices.Equal(headers, want) {
			t.Errorf("headers %q, want %q", headers, want)
		}
	})
}

func TestMessagesCanBeOff(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), func(c *config.Config) { c.Databases[0].Messages[0].Prefix = "" })
	w.Exec("SELECT pg_logical_emit_message(true, 'outbox', 'no JSON'), pg_logical_emit_message(true, '', 'no JSON')")
	want := w.Order("k", "1")
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	w.AwaitCaughtUp()
	r.Drain()
	w.MustPublish("order", want)
}

// A home-made table without a type and with NULL keys works, and any of its columns can be a header. `reconcile` agrees with it.
func TestAHomeMadeTable(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", func(c *config.Config) {
		o := &c.Databases[0].Outbox[0]
		o.Table, o.Topic, o.AllowNullKey = "public.events", c.Databases[0].Slot+".{aggregatetype}", true
		o.Columns = config.Columns{"id", "topic", "key", "type", "body"}
		o.Headers = map[string]string{"traceparent": "trace", "created": "created_at", "tenant": "tenant"}
	})
	w.Exec("CREATE TABLE events (id bigserial PRIMARY KEY, topic text NOT NULL, key text, body json NOT NULL, trace text, tenant int, created_at date DEFAULT '2026-12-21')")
	w.Setup()
	want := w.Emit(`INSERT INTO events (topic, key, body, trace, tenant) VALUES ('order', 'k', '{"a":  1}', '00-ab-01', 7), ('order', NULL, '2', NULL, NULL)
		RETURNING id::text, coalesce(key, ''), body::text`)
	w.DrainAll()
	w.MustPublish("order", want)
	for i, r := range w.Records() {
		got := fmt.Sprintf("%t %s %s %s", r.Key == nil, world.Header(r, "traceparent"), world.Header(r, "tenant"), world.Header(r, "created"))
		if want := []string{"false 00-ab-01 7 2026-12-21", "true   2026-12-21"}[i]; got != want {
			t.Errorf("record %d: %q, want %q", i, got, want)
		}
	}
	w.Postgres().ConfirmAll()
	if r, _ := w.Commands().Reconcile(false); r.Total.Missing != 0 || r.Total.Different != 0 || r.Total.Rows != 2 {
		t.Errorf("reconcile finds %+v", r.Total)
	}
}
