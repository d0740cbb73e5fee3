//go:build rabbitmq

package rabbitmq

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
)

var record = flag.Bool("record", false, "write the file of recorded messages; set WALFERRY_TEST_BINARY to the release")

const recordedFile = "testdata/9855163.json"

var position = regexp.MustCompile(`^\d+/\d+/[0-9A-F]+/[0-9A-F]+/\d+$`)

// fields returns what a consumer can read of a message. Headers have their type, and the position is replaced because it differs on each server.
func fields(d amqp.Delivery) map[string]string {
	all := map[string]string{
		"exchange": d.Exchange, "routing key": d.RoutingKey, "message id": d.MessageId, "type": d.Type, "app id": d.AppId,
		"content type": d.ContentType, "content encoding": d.ContentEncoding, "delivery mode": fmt.Sprint(d.DeliveryMode),
		"expiration": d.Expiration, "timestamp": d.Timestamp.UTC().String(), "body": string(d.Body),
	}
	for name, value := range d.Headers {
		all["header "+name] = fmt.Sprintf("%T %s", value, position.ReplaceAllString(fmt.Sprint(value), "POSITION"))
	}
	return all
}

// Consumers and queues have the messages of a release, so the same row must make the same message.
func TestMessagesAreThoseOfTheRelease(t *testing.T) {
	t.Parallel()
	w := ready(t, "", "", "")
	w.bind("q", "#")
	w.Exec("ALTER TABLE outbox ALTER aggregateid DROP NOT NULL, ALTER payload DROP NOT NULL, ADD extra jsonb, ADD written timestamptz")
	rows := []struct{ name, key, payload string }{
		{"event", "'k'", `'{"a": 1}'`},
		{"tombstone without a key", "NULL", "NULL"},
		{"claim check", "'k'", "to_jsonb(repeat('p', 9000))"},
	}
	got := map[string]map[string]string{}
	for _, format := range []string{"payload", "envelope", "cloudevents_structured", "cloudevents_binary"} {
		w.configure("", "max_record: 8KiB", "format: "+format+
			", allow_null_key: true, on_poison_kind: {too_large: claim_check}, columns: {headers: extra, timestamp: written}")
		p := w.Run()
		for _, row := range rows {
			n := len(got)
			w.Exec(fmt.Sprintf(`INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, extra, written)
				VALUES ('00000000-0000-4000-8000-%012d', 'order', %s, 'placed', %s, '{"tenant": "t"}', '2026-01-02 03:04:05Z')`, n, row.key, row.payload))
			got[format+": "+row.name] = fields(w.await("q", n+1)[n])
		}
		w.CaughtUp()
		p.Stop()
	}
	if *record {
		text, err := json.MarshalIndent(got, "", "\t")
		check(t, err)
		check(t, os.WriteFile(recordedFile, append(text, '\n'), 0o600))
	}
	text, err := os.ReadFile(recordedFile)
	check(t, err)
	var want map[string]map[string]string
	check(t, json.Unmarshal(text, &want))
	for name := range got {
		want[name]["header walferry-time"] = "string 2026-01-02T03:04:05Z" // added since
		if !reflect.DeepEqual(got[name], want[name]) {
			t.Errorf("%s:\ngot  %q\nwant %q", name, got[name], want[name])
		}
	}
}
