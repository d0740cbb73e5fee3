//go:build rabbitmq

package rabbitmq

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/testkit/site"
)

// fieldColumns and fieldOptions give each event an exchange, all properties, and typed headers.
const (
	fieldColumns = `ALTER TABLE outbox ALTER payload TYPE text, ADD target text DEFAULT 'match', ADD request text DEFAULT 'r-ü',
		ADD sender text DEFAULT 'replies', ADD rank int DEFAULT 7, ADD ttl bigint DEFAULT 3600000, ADD coding text DEFAULT 'utf-8',
		ADD extra jsonb DEFAULT '{"v": 2, "text": "2", "none": null, "list": [null, 1.5, {"big": 5000000000, "ok": true}]}'`
	fieldOptions = `content_type: application/vnd.masstransit+json, columns: {headers: extra}, typed_headers: true, on_poison: dead_letter,
		properties: {correlation_id: request, reply_to: sender, priority: rank, expiration: ttl, content_encoding: coding}`
)

// withFields returns a world whose queue q gets the events that have the number 2 in their header v.
func withFields(t *testing.T, source site.Source) (w world, configure func(more string)) {
	t.Helper()
	w = newWorld(t)
	use := func(exchange, table string) {
		w.Configure(fmt.Sprintf("databases: [{name: shop, dsn: '$DSN', %s, outbox: [{table: outbox, %s}]}]\n"+
			"sink: {rabbitmq: {url: %q, exchange: %q}}\ncheckpoint: {interval: 100ms}\n",
			source.Keys.Database, strings.Join(strings.Fields(table), " "), w.url, exchange))
	}
	use("walferry", "")
	w.Do(0, "init")
	w.Exec(fieldColumns)
	w.queue("q", nil)
	w.do(func(c *amqp.Channel) error { return c.QueueBind("q", "", "amq.match", false, amqp.Table{"v": 2}) })
	configure = func(more string) { use("amq.{target}", fieldOptions+", "+more) }
	configure("")
	return w, configure
}

func TestEveryCommandSendsTheFields(t *testing.T) {
	t.Parallel()
	for _, source := range []site.Source{site.WAL, site.Polling} {
		t.Run(source.Name, func(t *testing.T) {
			t.Parallel()
			w, configure := withFields(t, source)
			configure("allowed_topics: [" + orders + "]")
			p := w.Run()
			w.insert("invoice", "k", 1)
			w.insert("order", "k", 2)
			w.await("q", 1)
			p.Stop()
			configure("")
			w.Do(0, "dlq retry")
			w.Do(0, "replay --from-table --in-place")
			w.await("q", 4)
			if !source.Polls {
				w.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", w.Name)
				w.Exec("SELECT pg_drop_replication_slot($1)", w.Name)
				w.insert("order", "k", 3)
				w.Do(0, "recover")
				if got := numbers(w.read("q")); !strings.Contains(got, "3") {
					t.Errorf("got %s after recover, want 3 too", got)
				}
			}
			for i, d := range w.read("q") {
				_, none := d.Headers["none"]
				got := []any{
					d.ContentType, d.CorrelationId, d.ReplyTo, d.Priority, d.Expiration, d.ContentEncoding,
					d.Headers["v"], d.Headers["text"], none, d.Headers["list"],
				}
				want := []any{
					"application/vnd.masstransit+json", "r-ü", "replies", uint8(7), "3600000", "utf-8", int32(2), "2", false,
					[]any{nil, 1.5, amqp.Table{"big": int64(5000000000), "ok": true}},
				}
				if !reflect.DeepEqual(got, want) {
					t.Errorf("message %d:\ngot  %#v\nwant %#v", i, got, want)
				}
			}
		})
	}
}

func TestBadFieldsArePoison(t *testing.T) {
	t.Parallel()
	w, _ := withFields(t, site.WAL)
	insert := func(columns, values string) {
		w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload, " + columns + ") VALUES ('order', 'k', 't', '1', " + values + ")")
	}
	var reasons []string
	for _, bad := range []struct{ column, value, reason string }{
		{"request", "repeat('r', 256)", "for the property correlation_id"},
		{"sender", "'amq.rabbitmq.reply-to'", "violates a precondition"},
		{"rank", "256", "from 0 to 255"},
		{"ttl", "-1", "milliseconds"},
		{"ttl", "315360000001", "milliseconds"},
		{"extra", `'{"n": 1e30}'`, "more than 64 bits"},
		{"extra", `'{"CC": ["q"]}'`, "a header CC"},
		{"extra", "jsonb_build_object('a', array_fill(0, ARRAY[30000]))", "frame_max"}, // its JSON would fit
	} {
		insert(bad.column, bad.value)
		reasons = append(reasons, bad.reason)
	}
	insert("request, sender, rank, ttl", "NULL, '', NULL, NULL")
	insert("request, rank, ttl", "repeat('r', 255), 255, 315360000000")
	w.Run()
	w.CaughtUp()
	w.Do(0, "dlq list", reasons...)
	if d := w.await("q", 2)[0]; d.CorrelationId+d.ReplyTo+d.Expiration != "" || d.Priority != 0 {
		t.Errorf("got %+v, want no properties", d)
	}

	sample := filepath.Join(t.TempDir(), "row.json")
	route := func(code, rank int, parts ...string) {
		check(t, os.WriteFile(sample, fmt.Appendf(nil, `{"id": "1", "aggregatetype": "a", "aggregateid": "k", "payload": "1", "target": "match",
			"request": "r", "sender": null, "rank": %d, "ttl": null, "coding": null, "extra": {"v": 2}}`, rank), 0o600))
		w.Do(code, "route --sample "+sample, parts...)
	}
	route(0, 7, `"typed_headers":["v"]`, `"properties":{"correlation_id":"r","exchange":"amq.match","priority":"7"}`, "masstransit")
	route(1, 256, "from 0 to 255")
}

func TestAColumnCannotForgeTheAttributesOfACloudEvent(t *testing.T) {
	t.Parallel()
	w := ready(t, "", "", "")
	w.bind("q", "#")
	w.Exec("ALTER TABLE outbox ADD extra jsonb")
	w.configure("", "", "format: cloudevents_binary, columns: {headers: extra}, on_poison: dead_letter")
	for _, extra := range []string{
		`{"cloudEvents_BAD-NAME": "x"}`, `{"cloudEvents:dataschema": "not a uri"}`, `{"cloudEvents_tenant": " "}`,
		`{"cloudEvents:source": "/forged", "CLOUDEVENTS_type": "forged", "cloudEvents_datacontenttype": "a/forged", "cloudEvents_tenant": "t"}`,
	} {
		w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload, extra) VALUES ('order', 'k', 't', '1', $1)", extra)
	}
	w.Run()
	w.CaughtUp()
	if got := w.await("q", 1)[0].Headers; strings.Contains(fmt.Sprint(got), "forged") || got["cloudEvents_tenant"] != "t" {
		t.Errorf("got the headers %v", got)
	}
	w.Do(0, "dlq list", "cloudEvents_NAME with other characters", "cloudEvents:dataschema is not an absolute URI", "is blank")
}
