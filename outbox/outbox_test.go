package outbox_test

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/outbox"
)

// The examples need a server. ../test/services runs them with one, and tests what the server does.
func TestMain(m *testing.M) {
	flag.Parse()
	if os.Getenv("WALFERRY_TEST_EXAMPLES") == "" {
		if err := flag.Set("test.skip", "^Example"); err != nil {
			panic(err)
		}
	}
	os.Exit(m.Run())
}

func event(change func(*outbox.Event)) outbox.Event {
	ev := outbox.Event{AggregateType: "order", AggregateID: "42", Type: "OrderPlaced", Payload: []byte("{}")}
	change(&ev)
	return ev
}

// An event that Postgres or walferry would reject is rejected before Postgres sees any of them.
func TestChecks(t *testing.T) {
	long := strings.Repeat("ä", 256)
	messages := outbox.Config{MessagePrefix: "outbox"}
	for _, c := range []struct {
		cfg    outbox.Config
		change func(*outbox.Event)
		want   string // the error's end; empty: none
	}{
		{change: func(*outbox.Event) {}},
		{change: func(ev *outbox.Event) { ev.AggregateID = long[2:] }},
		{change: func(ev *outbox.Event) { ev.Payload = nil }},
		{change: func(ev *outbox.Event) { ev.AggregateType = "" }, want: "aggregatetype is empty"},
		{change: func(ev *outbox.Event) { ev.AggregateID = "" }, want: "aggregateid is empty"},
		{change: func(ev *outbox.Event) { ev.Type = "" }, want: "type is empty"},
		{change: func(ev *outbox.Event) { ev.AggregateID = long }, want: "aggregateid has more than 255 characters"},
		{change: func(ev *outbox.Event) { ev.AggregateID = "secret\x00" }, want: "aggregateid has a zero byte, which Postgres cannot store"},
		{change: func(ev *outbox.Event) { ev.Payload = []byte("\"secret\xff\"") }, want: "payload is not valid UTF-8"},
		{change: func(ev *outbox.Event) { ev.Payload = []byte("secret") }, want: "payload is not valid JSON"},
		{change: func(ev *outbox.Event) { ev.Payload = []byte{} }, want: "payload is not valid JSON"},
		{change: func(ev *outbox.Event) { ev.AggregateType = "secret/" }, want: "legal topic name: '/' is none of a-z A-Z 0-9 . _ -"},
		{change: func(ev *outbox.Event) { ev.AggregateType = strings.Repeat("a", 237) }, want: "it has 250 characters, Kafka allows 249"},
		{cfg: outbox.Config{Topic: "{aggregatetype}"}, change: func(ev *outbox.Event) { ev.AggregateType = "__secret" }, want: "names that begin with __ are Kafka's own"},
		{cfg: outbox.Config{Topic: "{aggregatetype}"}, change: func(ev *outbox.Event) { ev.AggregateType = ".." }, want: "it is empty, . or .."},
		{cfg: outbox.Config{Topic: "orders"}, change: func(ev *outbox.Event) { ev.AggregateType = "/" }},
		{change: func(ev *outbox.Event) { ev.Headers = map[string]string{"tenant": "secret"} }, want: `header "tenant" is not in Config.Headers`},
		{cfg: messages, change: func(ev *outbox.Event) { ev.Payload = nil }},
		{cfg: messages, change: func(ev *outbox.Event) { ev.Payload = []byte("secret") }, want: "payload is not valid JSON"},
		{cfg: outbox.Config{MaxRecord: 51}, change: func(*outbox.Event) {}}, // 36 of the ID, 2 + 11 + 2
		{cfg: outbox.Config{MaxRecord: 50}, change: func(*outbox.Event) {}, want: "the record has 51 bytes, Config.MaxRecord allows 50"},
		{cfg: outbox.Config{MaxRecord: 50, Binary: true}, change: func(*outbox.Event) {}, want: "the record has 51 bytes, Config.MaxRecord allows 50"},
		{cfg: outbox.Config{Binary: true}, change: func(ev *outbox.Event) { ev.Payload = []byte("\xff\x00") }},
	} {
		w, err := outbox.New(c.cfg)
		if err != nil {
			t.Fatal(err)
		}
		batch := &pgx.Batch{}
		err = w.Queue(t.Context(), batch, event(func(ev *outbox.Event) { ev.Type = "T" }), event(c.change))
		switch {
		case c.want == "" && (err != nil || batch.Len() != 1):
			t.Errorf("%d statements, %v", batch.Len(), err)
		case c.want != "" && (err == nil || !strings.HasSuffix(err.Error(), c.want) || batch.Len() > 0):
			t.Errorf("%d statements, got %v, want %s", batch.Len(), err, c.want)
		case c.want != "" && (strings.Contains(err.Error(), "secret") || !strings.Contains(err.Error(), "event 2")):
			t.Errorf("%v: has data, or not the event's number", err)
		}
	}
}

func TestNewRejects(t *testing.T) {
	for want, cfg := range map[string]outbox.Config{
		"Config.Headers":               {Headers: []string{"tenant", "tenant"}},
		`"type" is`:                    {Headers: []string{"type"}},
		"Config.Topic":                 {Topic: "events of {aggregatetype}"},
		"MessagePrefix excludes Table": {MessagePrefix: "outbox", Table: "outbox"},
	} {
		if _, err := outbox.New(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestTableInQuotes(t *testing.T) {
	for table, want := range map[string]string{`"App"."DomainEvent"`: `"App"."DomainEvent"`, `"a""b"`: `"public"."a""b"`, `"a`: `"public"."""a"`} {
		w, err := outbox.New(outbox.Config{Table: table})
		if err != nil {
			t.Fatal(err)
		}
		if got := w.Schema(); !strings.Contains(got, want+" (") {
			t.Errorf("got %s, want the table %s", got, want)
		}
	}
}

func TestNewID(t *testing.T) {
	before := time.Now().UnixMilli()
	id, other := outbox.NewID(), outbox.NewID()
	var made int64
	for _, b := range id[:6] {
		made = made<<8 | int64(b)
	}
	if made < before || made > time.Now().UnixMilli() || id[6]>>4 != 7 || id[8]>>6 != 2 || id == other {
		t.Errorf("%s and %s are no UUIDv7 of %d ms", id, other, before)
	}
	if got, want := (outbox.ID{0: 1, 5: 0xab, 15: 2}).String(), "01000000-00ab-0000-0000-000000000002"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

// A batch is sent later: what it has of an event is its own.
func TestPayloadIsFreeAfterQueue(t *testing.T) {
	for _, cfg := range []outbox.Config{{}, {Binary: true}, {MessagePrefix: "outbox"}} {
		w, err := outbox.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		batch, payload := &pgx.Batch{}, []byte(`{"a":1}`)
		if err := w.Queue(t.Context(), batch, event(func(ev *outbox.Event) { ev.Payload = payload })); err != nil {
			t.Fatal(err)
		}
		before := fmt.Sprintf("%s", batch.QueuedQueries[0].Arguments)
		clear(payload)
		if after := fmt.Sprintf("%s", batch.QueuedQueries[0].Arguments); after != before {
			t.Errorf("%+v: the batch has %s, it had %s", cfg, after, before)
		}
	}
}

// The context is asked once for each call, not for each event.
func TestFromContext(t *testing.T) {
	calls := 0
	w, err := outbox.New(outbox.Config{Headers: []string{"traceparent"}, FromContext: func(context.Context) map[string]string {
		calls++
		return map[string]string{"traceparent": "00-trace"}
	}})
	if err != nil {
		t.Fatal(err)
	}
	batch, own := &pgx.Batch{}, event(func(ev *outbox.Event) { ev.Headers = map[string]string{"traceparent": "own"} })
	if err := w.Queue(t.Context(), batch, event(func(*outbox.Event) {}), own); err != nil {
		t.Fatal(err)
	}
	args := batch.QueuedQueries[0].Arguments
	if got := args[len(args)-1]; got != `{"00-trace","own"}` || calls != 1 {
		t.Errorf("headers %s after %d calls", got, calls)
	}
}

// A service that imports this package gets the Postgres driver and nothing else.
func TestModuleGraph(t *testing.T) {
	output, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", "{{with .Module}}{{.Path}}{{end}}", ".").Output()
	if err != nil {
		t.Fatal(err)
	}
	got := slices.Compact(slices.Sorted(strings.FieldsSeq(string(output))))
	want := []string{
		"github.com/jackc/pgpassfile", "github.com/jackc/pgservicefile", "github.com/jackc/pgx/v5", "github.com/walferry/walferry/outbox", "golang.org/x/text",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the package needs the modules %q, want %q", got, want)
	}
}
