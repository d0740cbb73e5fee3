package webhook

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/cloudevents/sdk-go/v2/binding"
	cehttp "github.com/cloudevents/sdk-go/v2/protocol/http"

	"github.com/walferry/walferry/internal/testkit/site"
)

// createTable makes an outbox whose ids are any text.
func (h hook) createTable(payloadType string) {
	h.Exec(`CREATE TABLE outbox (id text PRIMARY KEY, aggregatetype text NOT NULL DEFAULT 'order', aggregateid text NOT NULL DEFAULT 'k',
		type text NOT NULL DEFAULT 'placed', extra jsonb, payload ` + payloadType + `)`)
}

func TestARowSetsNoHTTPHeaders(t *testing.T) {
	h := newHook(t, site.WAL)
	h.createTable("jsonb")
	h.Options = ", headers: {Authorization: ours}"
	h.SetUp(site.Keys{Table: "columns: {headers: extra}, headers: {X-Type: type}"})
	const theirs, key = "theirs\r\nX-More: ä", " a key, 100% ä\n"
	extra := map[string]string{}
	for name := range strings.SplitSeq("Authorization,Host,Cookie,Content-Type,content-type,webhook-id,Walferry-Key,X-Forwarded-For,X-Type,a b_&=", ",") {
		extra[name] = theirs
	}
	h.Exec(`INSERT INTO outbox (id, aggregateid, extra, payload) VALUES ('1', $1, $2, '{}')`, key, extra)
	h.Run()
	e := h.awaitEvents(1)[0]
	delete(extra, "X-Type")
	for name := range extra {
		if e.Headers[name] != theirs || strings.Contains(fmt.Sprint(e.HTTP.Values(name)), "theirs") {
			t.Errorf("%s: got %q in the event and %q in HTTP", name, e.Headers[name], e.HTTP.Values(name))
		}
	}
	if string(e.Key) != key || e.HTTP.Get("Authorization") != "ours" || e.HTTP.Get("X-Type") != "placed" || e.HTTP.Get("walferry-position") == "" {
		t.Errorf("got the key %q and %v", e.Key, e.HTTP)
	}
}

func TestARowCannotFillAConfiguredHeader(t *testing.T) {
	h := newHook(t, site.WAL)
	h.createTable("jsonb")
	h.Exec("ALTER TABLE outbox ADD tenant text")
	h.SetUp(site.Keys{Table: "columns: {headers: extra}, headers: {X-Tenant: tenant}"})
	const state = "a=1, b=two words%"
	h.Exec(`INSERT INTO outbox (id, extra, payload) VALUES ('1', $1, '{}')`, map[string]string{"X-Tenant": "other", "tracestate": state})
	h.Run()
	got := h.awaitEvents(1)[0].HTTP
	if got.Values("X-Tenant") != nil || got.Get("tracestate") != state {
		t.Errorf("got %v, want no X-Tenant and the tracestate %q", got, state)
	}
}

// A receiver that takes the test event must take real ones.
func TestTheTestEventHasTheFormOfRealEvents(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ column, keys, inBody string }{
		{"jsonb", "format: payload", `"data": {}`},
		{"jsonb", "format: cloudevents_structured", `"specversion":"1.0"`},
		{"text", "format: cloudevents_binary", `"data":{}`},
		{"bytea", "format: payload", `"data":{}`},
		{"bytea", "content_type: application/x-protobuf", `"data":{}`},
	} {
		t.Run(test.column+" "+test.keys, func(t *testing.T) {
			h := newHook(t, site.WAL)
			h.createTable(test.column)
			h.SetUp(site.Keys{Table: test.keys})
			h.Do(0, "doctor --send-test-event", "answers 204")
			h.Exec(`INSERT INTO outbox (id, payload) VALUES ('1', '{"data":{}}')`)
			h.Run()
			events := h.awaitEvents(2)
			for _, name := range []string{"Content-Type", "Walferry-Encoding", "Ce-Specversion"} {
				if got, want := events[0].HTTP.Get(name), events[1].HTTP.Get(name); got != want {
					t.Errorf("%s: got %q, want %q", name, got, want)
				}
			}
			for _, e := range events {
				if !strings.Contains(string(e.Value), test.inBody) {
					t.Errorf("got the body %s for %s, want %s in it", e.Value, e.Topic, test.inBody)
				}
			}
		})
	}
}

func TestTheCloudEventsSDKReadsBothModes(t *testing.T) {
	t.Parallel()
	for format, encoding := range map[string]binding.Encoding{"binary": binding.EncodingBinary, "structured": binding.EncodingStructured} {
		t.Run(format, func(t *testing.T) {
			h := newHook(t, site.WAL)
			h.createTable("bytea")
			h.SetUp(site.Keys{Table: "format: cloudevents_" + format + ", headers: {ce_tenant: aggregatetype}"})
			h.Exec(`INSERT INTO outbox (id, payload) VALUES ('0', '\x00ff'), ('1', NULL)`)
			h.Run()
			for i, data := range []string{"\x00\xff", ""} {
				e := h.awaitEvents(2)[i]
				m := cehttp.NewMessage(e.HTTP, io.NopCloser(bytes.NewReader(e.Value)))
				if got := m.ReadEncoding(); got != encoding && data != "" {
					t.Errorf("got the mode %v", got)
				}
				got, err := binding.ToEvent(t.Context(), m)
				h.Check(err)
				h.Check(got.Validate())
				if got.ID() != fmt.Sprint(i) || got.Type() != "placed" || got.Subject() != "k" || got.Extensions()["tenant"] != "order" || string(got.Data()) != data {
					t.Errorf("got %v", got)
				}
			}
		})
	}
}
