package config

import (
	"reflect"
	"strings"
	"testing"
)

func TestNewKeepsWhatItIsNotTold(t *testing.T) {
	values := map[string]string{
		"databases[0].dsn": `host=db user=u password='a "b": #c ${X}' sslmode=verify-full`, "databases[0].outbox[0].columns.type": "yes", "kafka.brokers": "a:1,b:2",
	}
	text, err := New(values)
	if err != nil {
		t.Fatal(err)
	}
	hermetic(t)
	got, err := Parse("new.yaml", []byte(text), func(string) (string, bool) { return "s", true })
	if err != nil {
		t.Fatal(err)
	}
	want := parse(t, minimum)
	want.Databases[0].DSN = `host=db user=u password='a "b": #c s' sslmode=verify-full`
	want.Databases[0].Outbox[0].Columns[3] = "yes"
	want.Databases[0].PrefixGiven = true
	want.Kafka.Brokers = []string{"a:1", "b:2"}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %#v\nwant %#v", got, want)
	}
	if example, err := New(nil); err != nil || strings.Count(example, "\n") != strings.Count(text, "\n") {
		t.Errorf("the comments are not all there: %v\n%s", err, text)
	}
}

func TestForTable(t *testing.T) {
	for _, test := range []struct{ columns, want, topic, unused string }{
		{"id aggregatetype aggregateid type payload tracingspancontext", "id aggregatetype aggregateid type payload", "", "tracingspancontext"},
		{"ID Aggregate_Type Aggregate_ID Event_Type Payload Created_At", "ID Aggregate_Type Aggregate_ID Event_Type Payload", "", "Created_At"},
		{"event_id topic message_key event_name body headers", "event_id topic message_key event_name body", "{aggregatetype}", "headers"},
		{"id destination headers payload published message_partition creation_time", "id destination - - payload", "{aggregatetype}", "headers published message_partition creation_time"},
		{"a b", "- - - - -", "", "a b"},
	} {
		values, unused := ForTable(strings.Fields(test.columns))
		var got []string
		for _, role := range []string{"id", "aggregatetype", "aggregateid", "type", "payload"} {
			column := values[ColumnKey(role)]
			if column == "" {
				column = "-"
			}
			got = append(got, column)
		}
		if columns := strings.Join(got, " "); columns != test.want || values["databases[0].outbox[0].topic"] != test.topic || strings.Join(unused, " ") != test.unused {
			t.Errorf("%s: %s, values %q, unused %q", test.columns, columns, values, unused)
		}
	}
}
