package amazon

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/queues"
)

func TestATopicWithoutEventsNeedsNoSubscription(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := "<R><GetTopicAttributesResult/></R>"
		if r.FormValue("Action") == "ListSubscriptionsByTopic" {
			answer = "<R><ListSubscriptionsByTopicResult/></R>"
		}
		_, _ = w.Write([]byte(answer))
	}))
	defer server.Close()
	if err := queues.InventLogin(); err != nil {
		t.Fatal(err)
	}
	t.Setenv("AWS_ENDPOINT_URL_SNS", server.URL)
	const second = "{name: b, dsn: 'postgres://127.0.0.1/b', slot: b, publication: p, outbox: [{table: t, topic: %s}]}"
	for _, test := range []struct {
		takes, ignored, allowed, other string
		waits                          bool
	}{
		{takes: "outbox.event.c", waits: true},
		{takes: "outbox.event.c", ignored: "outbox.event.c"},
		{takes: "'*.c'", ignored: "'*.c'"},
		{takes: "'*.c'", ignored: "outbox.event.c", waits: true},
		{takes: "'*.c'", ignored: "outbox.event.c", allowed: "outbox.event.a, outbox.event.c"},
		{takes: "outbox.event.c, outbox.event.d", ignored: "outbox.event.c", waits: true},
		{ignored: "outbox.event.c", waits: true},
		{takes: "'*.c'", ignored: "'*'", allowed: "outbox.event.a"},
		{takes: "'outbox.*'", ignored: "'*'", allowed: "outbox.event.a", waits: true},
		{takes: "outbox.event.c", ignored: "outbox.event.c", other: fmt.Sprintf(second, "outbox.event.c"), waits: true},
		{takes: "outbox.event.c", ignored: "outbox.event.c", other: fmt.Sprintf(second, "other")},
	} {
		file := fmt.Sprintf(`{sink: {sns: [{arn: '%s', topics: [%s]}]},
databases: [{name: a, dsn: 'postgres://127.0.0.1/a', slot: a, publication: p,
  outbox: [{table: t, allowed_topics: [%s]}], ignore: {topics: [%s]}}, %s]}`,
			queues.ARNOf("q"), test.takes, test.allowed, test.ignored, test.other)
		file = strings.NewReplacer(", topics: []", "", ", allowed_topics: []", "").Replace(file)
		cfg, err := config.Parse("walferry.yaml", []byte(file), func(string) (string, bool) { return "", false })
		if err != nil {
			t.Fatal(err)
		}
		want := "gets no events"
		if test.waits {
			want = whyUnsubscribed
		}
		if got := fmt.Sprint(Broker{Sink: cfg.Sink}.Check(t.Context(), cfg, nil).List); !strings.Contains(got, want) {
			t.Errorf("%+v: got %s, want %q", test, got, want)
		}
	}
}
