//go:build rabbitmq

package rabbitmq

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestLayoutOfAMessage(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.configure("", "", "allow_null_key: true")
	w.Do(0, "init", "created the exchange walferry")
	w.Exec("ALTER TABLE outbox ALTER aggregateid DROP NOT NULL, ALTER payload DROP NOT NULL")
	w.queue("q", quorum)
	w.bind("q", orders)
	began, p := time.Now().Truncate(time.Second), w.Run()
	w.Exec(site.InsertOutbox, "k", `{"a": 1}`)
	d := w.await("q", 1)[0]
	id := w.Query("SELECT id FROM outbox")
	got := fmt.Sprintln(d.Exchange, d.RoutingKey, d.MessageId, d.Type, d.ContentType, d.DeliveryMode, d.AppId, d.Headers["id"], d.Headers["walferry-key"], string(d.Body))
	if want := fmt.Sprintln("walferry", orders, id, "placed application/json 2 walferry", id, `k {"a": 1}`); got != want {
		t.Errorf("got  %swant %s", got, want)
	}
	if d.Timestamp.Before(began) || d.Timestamp.After(time.Now()) || d.Headers["walferry-position"] == nil || d.Headers["walferry-tombstone"] != nil {
		t.Errorf("got the time %v and the headers %v", d.Timestamp, d.Headers)
	}
	w.Exec(site.InsertOutbox, nil, nil)
	d = w.await("q", 2)[1]
	if _, keyed := d.Headers["walferry-key"]; keyed || len(d.Body) != 0 || d.ContentType != "" || d.Headers["walferry-tombstone"] != "true" {
		t.Errorf("a tombstone without a key is %+v", d)
	}
	p.Stop()
}

func TestFormats(t *testing.T) {
	t.Parallel()
	w := ready(t, "", "", "")
	w.bind("q", "#")
	w.Exec("ALTER TABLE outbox ALTER payload TYPE text")
	for i, test := range []struct{ format, contentType, body string }{
		{"payload", "text/plain", "7"},
		{"envelope", "application/json", `"data":"7"`},
		{"cloudevents_structured", "application/cloudevents+json", `"specversion":"1.0"`},
		{"cloudevents_binary", "text/plain", "7"},
	} {
		w.configure("", "", "format: "+test.format)
		p := w.Run()
		w.insert("order", "k", 7)
		if d := w.await("q", i+1)[i]; d.ContentType != test.contentType || !strings.Contains(string(d.Body), test.body) {
			t.Errorf("%s: got %s of type %s, want %+v", test.format, d.Body, d.ContentType, test)
		}
		w.CaughtUp() // the stop waits only 1 s for the broker's confirmation
		p.Stop()
	}
	d := w.got["q"][3]
	want := amqp.Table{
		"cloudEvents_specversion": "1.0", "cloudEvents_id": d.MessageId, "cloudEvents_source": "/shop/public/outbox", "cloudEvents_type": "placed",
		"cloudEvents_subject": "k", "cloudEvents_time": d.Headers["cloudEvents_time"], "id": d.MessageId, "walferry-key": "k",
		"walferry-position": d.Headers["walferry-position"], "walferry-time": d.Headers["walferry-time"],
	}
	if _, err := time.Parse(time.RFC3339, fmt.Sprint(want["cloudEvents_time"])); err != nil || !maps.Equal(d.Headers, want) {
		t.Errorf("got  %v\nwant %v", d.Headers, want)
	}
}

// Each of these would close the channel or the connection. It must cost its own event, and no duplicate of another.
func TestWhatRabbitMQCannotTakeIsPoison(t *testing.T) {
	t.Parallel()
	w := ready(t, "", "", "")
	w.bind("q", "#")
	w.Exec("ALTER TABLE outbox ADD extra jsonb, ALTER type TYPE text, ALTER aggregateid TYPE text, ALTER id TYPE text")
	w.configure("", "max_record: 2MiB", "on_poison: dead_letter, columns: {headers: extra}")
	cases := []struct{ column, value, reason string }{
		{"id", "repeat('i', 256)", "more than 255 bytes"},
		{"type", "repeat('t', 256)", "more than 255 bytes"},
		{"extra", "jsonb_build_object(repeat('n', 256), 1)", "the name of a header"},
		{"extra", `'{"CC": "other"}'`, "a header CC"},
		{"extra", `'{"BCC": ["other"]}'`, "a header BCC"},
		{"extra", "jsonb_build_object('a', repeat('v', 140000))", "frame_max"},
		{"aggregateid", "repeat('k', 140000)", "frame_max"},
		{"payload", fmt.Sprintf("to_jsonb(repeat('p', %d))", maxMessage), "max"},
	}
	insert := func(column, value string, n int) {
		values := map[string]string{"id": "gen_random_uuid()", "aggregateid": "'k'", "type": "'t'", "extra": "NULL", "payload": fmt.Sprintf("'%d'", n), column: value}
		w.Exec("INSERT INTO outbox (aggregatetype, id, aggregateid, type, extra, payload) VALUES ('order', " +
			strings.Join([]string{values["id"], values["aggregateid"], values["type"], values["extra"], values["payload"]}, ", ") + ")")
	}
	insert("extra", "jsonb_build_object('a', repeat('v', 120000))", 0)
	for i, c := range cases {
		insert(c.column, c.value, -1)
		insert("id", fmt.Sprintf("repeat('%d', 255)", i), i+1)
	}
	p := w.Run()
	w.CaughtUp()
	p.Stop()
	if got, want := numbers(w.read("q")), "0 1 2 3 4 5 6 7 8"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	letters := w.Do(0, "dlq list")
	for _, c := range cases {
		if !strings.Contains(letters, c.reason) {
			t.Errorf("no dead letter says %q:\n%s", c.reason, letters)
		}
	}
	if got := w.Query("SELECT count(*) FROM walferry_state.dead_letters"); got != fmt.Sprint(len(cases)) {
		t.Errorf("got %s dead letters, want %d:\n%s", got, len(cases), letters)
	}
}

func TestExchangeOfEachTopic(t *testing.T) {
	t.Parallel()
	w := ready(t, "exchange: 'ex.{topic}'", "", "topic: '{aggregatetype}'")
	w.exchange("ex.order", amqp.ExchangeFanout, nil)
	w.do(func(c *amqp.Channel) error { return c.QueueBind("q", "", "ex.order", false, nil) })
	w.Do(0, "doctor", "ex.* depend on the events")
	w.insert("order", "k", 1)
	w.insert("typo", "k", 2)
	w.insert("order", "k", 3)
	p := w.Run()
	p.AwaitState("failed", `exchange "ex.typo" does not exist`)
	_, command, _ := strings.Cut(w.Do(0, "dlq show"), "--database shop ")
	w.Do(0, "dlq add "+strings.Fields(command)[0])
	w.CaughtUp()
	if got := numbers(w.read("q")); got != "1 3" {
		t.Errorf("got %s, want 1 3", got)
	}
}
