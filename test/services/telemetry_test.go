package services

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/twmb/franz-go/pkg/kgo"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/consumetest"
	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/consume/subscribe/subscribetest"
	"github.com/walferry/walferry/consume/telemetry/metrics"
	"github.com/walferry/walferry/consume/telemetry/oteltraces"
	"github.com/walferry/walferry/consume/telemetry/prommetrics"
	"github.com/walferry/walferry/consume/telemetry/traces"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/outbox/outboxtest"
)

// awaitMetric waits for a line of /metrics, which is a regular expression without the prefix.
func awaitMetric(t *testing.T, registry *prometheus.Registry, line string) {
	t.Helper()
	pattern := regexp.MustCompile("(?m)^walferry_consume_" + line + "$")
	eventually(t, line, func() bool {
		page := httptest.NewRecorder()
		promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(page, httptest.NewRequest("GET", "/", nil))
		return pattern.Match(page.Body.Bytes())
	})
}

func TestSubscribeWithMetricsAndTraces(t *testing.T) {
	onCarriers(t, func(s *subscription) {
		m, registry, spans := prommetrics.New(), prometheus.NewPedanticRegistry(), tracetest.NewSpanRecorder()
		registry.MustRegister(m)
		hooks := []subscribe.Hooks{oteltraces.Hooks(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))), m.Hooks()}
		s.produce(3, 1)
		i := s.start(subscribe.Config{Attempts: 2, Hooks: hooks}, func(ctx context.Context, m event.Message) error {
			equal(s.t, "the handler has a span", trace.SpanFromContext(ctx).IsRecording(), true)
			if string(m.Value) == "1" {
				return errors.New("a bug")
			}
			return nil
		})
		m.Watch("billing", i)
		for _, line := range []string{
			`records_total{.*outcome="handled".*} 2`, `records_total{.*outcome="failed".*} 1`, `records_total{.*outcome="dead_letter".*} 1`,
			`handler_duration_seconds_count{.*} 4`, `lag_records{.*} 0`, `ready{.*} 1`,
		} {
			awaitMetric(s.t, registry, line)
		}
		i.stop()
		awaitMetric(s.t, registry, `ready{.*} 0`)
		equal(s.t, "spans", len(spans.Ended()), 4)
		equal(s.t, "status of the second span", spans.Ended()[1].Status().Description, "a bug")
	})
}

func TestMetricsOfEachOutcome(t *testing.T) {
	t.Parallel()
	s, m, registry := newStream(t, 1), metrics.New(), prometheus.NewPedanticRegistry()
	registry.MustRegister(m)
	results := []error{subscribe.Unavailable(errors.New("away")), errors.New("once"), nil, errors.New("a"), errors.New("b"), errors.New("c")}
	var router consume.Router
	router.On("T", subscribe.JSON(subscribe.Once(consumetest.Inbox(0), func(context.Context, int, event.Event, int) (err error) {
		err, results = results[0], results[1:]
		return err
	})))
	first := consumetest.Event(t, "T", "k", 1)
	for _, r := range consumetest.Fetch(first, first, consumetest.Event(t, "Other", "k", 1), consumetest.Event(t, "T", "k", 1)) {
		r.Topic = s.name
		must(t, s.client.ProduceSync(t.Context(), r).FirstErr())
	}
	cfg := s.giveUp(2)
	cfg.Hooks, cfg.RetryDelays = []consume.Hooks{m.Hooks()}, append(cfg.RetryDelays, 0)
	s.create(s.name+".retry.1", 1, nil)
	running := s.start(cfg, router.Handle)
	m.Watch(s.name, running.Consumer)
	shows := func(line string) {
		t.Helper()
		awaitMetric(t, registry, strings.ReplaceAll(line, `"G"`, `"`+s.name+`"`))
	}
	s.awaitCommit(s.name+".retry.1", 1)
	for outcome, n := range map[string]int{"postponed": 1, "failed": 2, "handled": 1, "duplicate": 1, "skipped": 1, "forwarded": 1, "dead_letter": 1} {
		shows(fmt.Sprintf(`records_total{group="G",outcome=%q,topic="G"} %d`, outcome, n))
	}
	shows(`handler_duration_seconds_count{group="G",topic="G"} 8`)
	shows(`lag_records{group="G",partition="0",topic="G"} 0`)
	shows(`ready{group="G"} 1`)
	running.stop(t)
	shows(`ready{group="G"} 0`)
	shows(`partition_changes_total{change="assigned",group="G",topic="G"} 1`)
	shows(`partition_changes_total{change="revoked",group="G",topic="G"} 1`)
}

func TestHandlersContinueTheTrace(t *testing.T) {
	t.Parallel()
	db, s, spans := newDatabase(t, newest, ""), newStream(t, 1), tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
	ctx, writer := provider.Tracer("test").Start(t.Context(), "write")
	bridge := db.init(fmt.Sprintf("outbox: [{table: a, topic: %s, headers: {traceparent: traceparent}}, {table: b, debezium: {runtime: server, "+
		"topic.prefix: p, route.topic.replacement: %[1]s, table.fields.additional.placement: 'traceparent:header'}}]", s.name))
	for _, table := range []string{"a", "b"} {
		w := newWriter(t, outbox.Config{Table: table, Headers: []string{"traceparent"}, FromContext: traces.Headers})
		db.exec("ALTER TABLE " + table + " ADD IF NOT EXISTS traceparent text")
		must(t, pgx.BeginFunc(ctx, db.conn, func(tx pgx.Tx) error { return w.Write(ctx, tx, placed("{}")) }))
	}
	bridge.publish()
	cfg := consume.Config{Hooks: []consume.Hooks{traces.Hooks(provider)}, Timeout: patience}
	m := s.start(cfg, consume.WithInbox(consumetest.Inbox(0), func(ctx context.Context, _ int, _ *kgo.Record) error {
		equal(t, "trace of the handler", trace.SpanContextFromContext(ctx).TraceID(), writer.SpanContext().TraceID())
		return nil
	}))
	s.drain(s.name)
	m.stop(t)
	cfg.Group = s.name + ".batch"
	defer s.run(consume.NewBatch(s.config(cfg), func(context.Context, []*kgo.Record) error { return nil }, s.brokers)).stop(t)
	eventually(t, "the batch has a span", func() bool { return len(spans.Ended()) == 3 })
	for i := range 2 {
		equal(t, "parent", spans.Ended()[i].Parent().SpanID(), writer.SpanContext().SpanID())
		equal(t, "link", spans.Ended()[2].Links()[i].SpanContext.SpanID(), writer.SpanContext().SpanID())
	}
}

// What one service writes reaches the handler of another, once, with neither a database nor a broker.
func TestAServiceWithoutServers(t *testing.T) {
	w, tx, sum := newWriter(t, outbox.Config{MessagePrefix: "outbox"}), new(outboxtest.Tx), 0
	must(t, w.Write(t.Context(), tx, placed("7")))
	other, err := w.Record(t.Context(), placed("10"))
	must(t, err)
	var router consume.Router
	router.On("OrderPlaced", subscribe.JSON(subscribe.Once(consumetest.Inbox(&sum), func(_ context.Context, sum *int, _ event.Event, total int) error {
		*sum += total
		return nil
	})))
	must(t, consumetest.Deliver(t.Context(), router.Handle, tx.Records[0], other, tx.Records[0]))
	equal(t, "sum", sum, 17)
	third := subscribetest.Event(t, "OrderPlaced", "42", 100)
	must(t, subscribetest.Deliver(t.Context(), router.HandleMessage, other, third, third))
	equal(t, "sum", sum, 117)
}
