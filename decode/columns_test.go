package decode_test

import (
	"fmt"
	"testing"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/pgoutput"
)

// Columns with a header travel with the event, those without a role too.
func TestHeaders(t *testing.T) {
	columns := append(decode.DefaultColumns(), decode.Column{Name: "extra", Header: "tenant"})
	columns[decode.RoleType].Header = "kind"
	d := decode.NewDecoder(decode.Config{Tables: []decode.Table{{Schema: "public", Name: "outbox", Columns: columns}}, Messages: []decode.Messages{{Prefix: "outbox", Members: columns}}})
	feed(t, d, pgoutput.AppendBegin(nil, 0x2000, commitTime, 7), relation(outboxOID, "outbox", jsonbOID))
	for _, c := range []struct {
		message []byte
		want    string
	}{
		{row(outboxOID, "i", "order", "x", "k", "T", "{}"), "[{kind T} {tenant x}]"},
		{row(outboxOID, "i", "order", "NULL", "k", "", "{}"), "[{kind }]"},
		{row(outboxOID, "i", "order", "NULL", "k", "NULL", "{}"), "[]"},
		{message(`{"id":1,"aggregatetype":"o","aggregateid":"k","payload":1,"extra":"\u0078","type":"T"}`), "[{kind T} {tenant x}]"},
		{message(`{"id":1,"aggregatetype":"o","aggregateid":"k","payload":1}`), "[]"},
	} {
		if got := fmt.Sprintf("%s", feed(t, d, c.message).Event.Headers); got != c.want {
			t.Errorf("%q: headers %s, want %s", c.message, got, c.want)
		}
	}
}

// A NULL key is allowed where the configuration says so, and a table needs no type that no header carries.
func TestColumnsThatMayBeMissing(t *testing.T) {
	columns := decode.DefaultColumns()
	columns[decode.RoleType].Name, columns[decode.RoleAggregateID].Nullable = "kind", true
	d := decode.NewDecoder(decode.Config{Tables: []decode.Table{{Schema: "public", Name: "outbox", Columns: columns}}, Messages: []decode.Messages{{Prefix: "outbox", Members: columns}}})
	feed(t, d, pgoutput.AppendBegin(nil, 0x2000, commitTime, 7), relation(outboxOID, "outbox", jsonbOID))
	for _, wal := range [][]byte{row(outboxOID, "i", "order", "x", "NULL", "T", "{}"), message(`{"id":1,"aggregatetype":"o","payload":1}`)} {
		if ev := feed(t, d, wal).Event; ev.AggregateID != nil || ev.Type != nil || ev.Payload == nil {
			t.Errorf("event %+v", ev)
		}
	}
}

// Members without a role are sent as they are, objects too: a header is text.
func TestAHeaderOfJSON(t *testing.T) {
	members := append(decode.DefaultColumns(), decode.Column{Name: "trace", Header: "trace"})
	d := decode.NewDecoder(decode.Config{Messages: []decode.Messages{{Prefix: "outbox", Members: members}}})
	feed(t, d, pgoutput.AppendBegin(nil, 0x2000, commitTime, 7))
	ev := feed(t, d, message(`{"id":1,"aggregatetype":"o","aggregateid":"k","payload":1,"trace":{"a": [1]}}`)).Event
	if got := fmt.Sprintf("%s", ev.Headers); got != `[{trace {"a": [1]}}]` {
		t.Errorf("headers %s", got)
	}
}
