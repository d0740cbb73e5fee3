package format

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cloudevents/sdk-go/v2/binding/spec"
	sdk "github.com/cloudevents/sdk-go/v2/event"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route"
)

const trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"

// row returns an event whose payload column has that type. headers are pairs of name and value.
func row(oid uint32, payload []byte, headers ...string) *decode.Event {
	if oid == decode.ByteaOID && payload != nil {
		payload = hex.AppendEncode([]byte(`\x`), payload)
	}
	ev := &decode.Event{
		ID: []byte("e1"), AggregateID: []byte("42"), Type: []byte("Placed"), Payload: payload,
		Committed: time.Date(2026, 3, 1, 11, 15, 30, 5e8, time.FixedZone("", 3600)),
	}
	l := decode.NewLayout(decode.Table{Schema: "a b", Name: "outbox", Columns: decode.DefaultColumns()}, ev)
	l.Types[decode.RolePayload].OID = oid
	l.Set(roleVersion, []byte("2"))
	l.Finish()
	for i := 0; i < len(headers); i += 2 {
		ev.Headers = append(ev.Headers, decode.Header{Key: headers[i], Value: []byte(headers[i+1])})
	}
	return ev
}

func router(format route.Step, steps ...route.Step) *route.Router {
	return route.New(route.Config{MaxRecord: 2000, Sources: []route.Source{{Topic: route.MustTemplate("t"), Steps: steps, Format: format, ClaimCheck: true}}})
}

func fill(tb testing.TB, r *route.Router, ev *decode.Event) *route.Message {
	tb.Helper()
	m := &route.Message{}
	if err := r.Fill(tb.Context(), m, ev); err != nil {
		tb.Fatal(err)
	}
	return m
}

// read has the official SDK parse and validate a message. The SDK's modules for Kafka are left out, because each needs another Kafka client.
func read(t *testing.T, m *route.Message) (e sdk.Event, structured bool) {
	t.Helper()
	var err error
	mediaType, _ := m.Header("content-type")
	if structured = string(mediaType) == sdk.ApplicationCloudEventsJSON; structured {
		err = json.Unmarshal(m.Value, &e)
	} else {
		number, _ := m.Header("ce_specversion")
		version := spec.WithPrefix("ce_").Version(string(number))
		e.Context, e.DataEncoded = version.NewContext(), m.Value
		e.SetDataContentType(string(mediaType))
		for _, h := range m.Headers {
			err = errors.Join(err, version.SetAttribute(e.Context, h.Key, string(h.Value)))
		}
	}
	if err = errors.Join(err, e.Validate()); err != nil {
		t.Fatalf("%v: %q %s", err, m.Headers, m.Value)
	}
	return e, structured
}

func TestPayloads(t *testing.T) {
	const reference = `{"schema":"a b","table":"outbox","id":"e1"}`
	for _, test := range []struct {
		name                string
		oid                 uint32
		configured, payload string
		mediaType, inJSON   string
	}{
		{"json", decode.JSONOID, "", `{"a": 1.50}`, "application/json", `{"a": 1.50}`},
		{"jsonb", decode.JSONBOID, "", `"a"`, "application/json", `"a"`},
		{"text", decode.TextOID, "", "\"ä\\\n", "text/plain", `"\"ä\\\u000a"`},
		{"empty text", decode.TextOID, "", "", "text/plain", `""`},
		{"JSON in text", decode.TextOID, "application/json", `[1]`, "application/json", `[1]`},
		{"XML", decode.TextOID, "application/xml", `<a/>`, "application/xml", `"<a/>"`},
		{"bytea", decode.ByteaOID, "", "\x00\xff", "application/octet-stream", `"AP8="`},
		{"Avro", decode.ByteaOID, "application/avro", "\x00\xff", "application/avro", `"AP8="`},
		{"JSON in bytea", decode.ByteaOID, "application/json; charset=utf-8", `{}`, "application/json; charset=utf-8", `{}`},
		{"claim check", decode.ByteaOID, "image/png", strings.Repeat("x", 1990), "application/json", reference},
	} {
		t.Run(test.name, func(t *testing.T) {
			ev := row(test.oid, []byte(test.payload), "traceparent", trace, "tracestate", "a=b", "ce_tenant", "acme", "CE_ID", "forged", "Content-Type", "a/b")
			want := `{"id":"e1","type":"Placed","timestamp":"2026-03-01T10:15:30.500000Z","version":2,"data":` + test.inJSON + "}"
			if got := fill(t, router(Envelope(test.configured)), ev).Value; string(got) != want {
				t.Errorf("got  %s\nwant %s", got, want)
			}
			if test.inJSON == reference {
				test.payload = reference
			}
			for _, structured := range []bool{false, true} {
				m := fill(t, router(CloudEvents(structured, "/shop/{table.schema}", test.configured)), ev)
				e, mode := read(t, m)
				parent, _ := m.Header("traceparent")
				got := fmt.Sprintln(mode, e.SpecVersion(), e.ID(), e.Source(), e.Type(), e.Subject(), e.Time().Equal(ev.Committed), e.Extensions(),
					e.DataContentType(), string(e.Data()), string(parent))
				want := fmt.Sprintln(structured, "1.0 e1 /shop/a%20b Placed 42 true map[dataversion:2 tenant:acme traceparent:"+trace+" tracestate:a=b]",
					test.mediaType, test.payload, trace)
				if got != want {
					t.Errorf("got  %swant %s", got, want)
				}
			}
		})
	}
}

func TestNullPayload(t *testing.T) {
	ev := row(decode.JSONOID, nil)
	for _, structured := range []bool{false, true} {
		m := fill(t, router(CloudEvents(structured, "/s", "")), ev)
		if e, mode := read(t, m); m.Value != nil || mode || e.ID() != "e1" {
			t.Errorf("a tombstone has become %q %q", m.Headers, m.Value)
		}
		m = fill(t, router(CloudEvents(structured, "/s", ""), route.NoTombstone), ev)
		if e, mode := read(t, m); m.Value == nil || mode != structured || len(e.Data()) > 0 {
			t.Errorf("without tombstones: %q %q", m.Headers, m.Value)
		}
	}
	if got := fill(t, router(Envelope("")), ev).Value; got != nil {
		t.Errorf("a tombstone has become %s", got)
	}
	if got := fill(t, router(Envelope(""), route.NoTombstone), ev).Value; !bytes.HasSuffix(got, []byte(`"data":null}`)) {
		t.Errorf("without tombstones: %s", got)
	}
}

func TestPoison(t *testing.T) {
	for want, spoil := range map[string]func(*decode.Event){
		"its type is NULL": func(ev *decode.Event) { ev.Type = nil },
		"its id":           func(ev *decode.Event) { ev.ID = []byte("s3cret\n") },
		"not valid JSON":   func(ev *decode.Event) { ev.Payload = []byte(`1,"id":"s3cret"`) },
		"not valid UTF-8":  func(ev *decode.Event) { ev.Payload = []byte("\"\xff\"") },
		"years":            func(ev *decode.Event) { ev.Committed = ev.Committed.AddDate(9000, 0, 0) },
		"a-z and 0-9":      func(ev *decode.Event) { ev.Headers[0].Key = "ce_s3cret_" },
		"absolute URI":     func(ev *decode.Event) { ev.Headers[0].Key = "ce_dataschema" },
	} {
		ev := row(decode.TextOID, []byte("1"), "a", "s3cret")
		spoil(ev)
		err := router(CloudEvents(true, "/s", "application/json")).Fill(t.Context(), &route.Message{}, ev)
		if e, ok := errors.AsType[*route.PoisonError](err); !ok || e.Kind != route.Format || !strings.Contains(e.Reason, want) || strings.Contains(e.Reason, "s3cret") {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// An event is rejected, or is valid and has its values. Without a commit time, it differs only in what WithoutTime removes.
func FuzzFormats(f *testing.F) {
	f.Add(`,"time":"`, "007", `,"timestamp":"`, "ce_a")
	f.Add(`","timestamp":"`, "1.1", "\x00\u2028", "ce_subject")
	f.Add("a", "", "\xff", "ce_data_base64")
	f.Fuzz(func(t *testing.T, id, version, payload, header string) {
		for marker, format := range map[string]route.Step{EnvelopeTime: Envelope(""), CloudEventTime: CloudEvents(true, "/s", "")} {
			ev, m := row(decode.TextOID, []byte(payload), header, id), &route.Message{}
			ev.ID = []byte(id)
			ev.Layout.Set(roleVersion, []byte(version))
			if len(id+version+payload+header) > 100 || router(format).Fill(t.Context(), m, ev) != nil {
				continue
			}
			var got struct{ ID, Data string }
			if err := json.Unmarshal(m.Value, &got); err != nil || got.ID != id || got.Data != payload {
				t.Fatalf("%v: %s", err, m.Value)
			}
			if marker == CloudEventTime {
				read(t, m)
			}
			ev.Committed = time.Time{}
			if other := fill(t, router(format), ev).Value; !bytes.Equal(WithoutTime(other, marker), WithoutTime(m.Value, marker)) {
				t.Fatalf("%s differs from %s", other, m.Value)
			}
		}
	})
}

func formats() map[string]route.Step {
	return map[string]route.Step{"payload": nil, "envelope": Envelope(""), "binary": CloudEvents(false, "/s", ""), "structured": CloudEvents(true, "/s", "")}
}

func TestNoAllocations(t *testing.T) {
	for name, format := range formats() {
		r, ev := router(format), row(decode.JSONOID, []byte("{}"))
		m := fill(t, r, ev)
		if n := testing.AllocsPerRun(100, func() { _ = r.Fill(t.Context(), m, ev) }); n > 0 {
			t.Errorf("%s: %v allocations for an event", name, n)
		}
	}
}
