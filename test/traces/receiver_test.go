// Package traces_test runs walferry against the OTLP receiver of the OpenTelemetry Collector. It is a Go module of its own, so that nothing else
// needs the Collector's modules.
package traces_test

import (
	"context"
	"fmt"
	"os"
	"sync"
	"testing"

	"go.opentelemetry.io/collector/client"
	"go.opentelemetry.io/collector/component/componenttest"
	"go.opentelemetry.io/collector/confmap"
	"go.opentelemetry.io/collector/consumer"
	"go.opentelemetry.io/collector/pdata/ptrace"
	"go.opentelemetry.io/collector/receiver/otlpreceiver"
	"go.opentelemetry.io/collector/receiver/receivertest"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) {
	if err := os.Chdir("../.."); err != nil { // to build walferry with its own go.mod
		panic(err)
	}
	os.Exit(site.Main(m))
}

// span is a span as the receiver has read it.
type span struct {
	ptrace.Span
	attributes, resource map[string]any
	request              client.Metadata
}

type collector struct {
	t *testing.T

	mu    sync.Mutex
	spans []span
	json  string // all that it has received
}

// collect starts a receiver at addr. tls is nil, or its section tls.
func collect(t *testing.T, addr string, tls map[string]any) *collector {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c, factory := &collector{t: t}, otlpreceiver.NewFactory()
	cfg, http := factory.CreateDefaultConfig(), map[string]any{"endpoint": addr, "include_metadata": true}
	if tls != nil {
		http["tls"] = tls
	}
	must(confmap.NewFromStringMap(map[string]any{"protocols": map[string]any{"http": http}}).Unmarshal(cfg))
	if cfg.(*otlpreceiver.Config).Protocols.GRPC.HasValue() {
		t.Fatal("the receiver would listen on the default port of gRPC")
	}
	next, err := consumer.NewTraces(c.take)
	must(err)
	receiver, err := factory.CreateTraces(t.Context(), receivertest.NewNopSettings(factory.Type()), cfg, next)
	must(err)
	must(receiver.Start(t.Context(), componenttest.NewNopHost()))
	t.Cleanup(func() { must(receiver.Shutdown(context.Background())) })
	return c
}

func (c *collector) take(ctx context.Context, traces ptrace.Traces) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, resource := range traces.ResourceSpans().All() {
		for _, scope := range resource.ScopeSpans().All() {
			for _, s := range scope.Spans().All() {
				c.spans = append(c.spans, span{s, s.Attributes().AsRaw(), resource.Resource().Attributes().AsRaw(), client.FromContext(ctx).Metadata})
			}
		}
	}
	text, err := new(ptrace.JSONMarshaler).MarshalTraces(traces)
	c.json += string(text)
	return err
}

// of returns the spans that a command has added to the trace with that number.
func (c *collector) of(command string, trace int) (spans []span) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.spans {
		if s.TraceID().String() == traceID(trace) && s.attributes["walferry.command"] == command {
			spans = append(spans, s)
		}
	}
	return spans
}

// await is of, once there are n spans.
func (c *collector) await(command string, trace, n int) (spans []span) {
	c.t.Helper()
	site.Await(c.t, fmt.Sprintf("the spans of %s in trace %d", command, trace), func() error {
		if spans = c.of(command, trace); len(spans) != n {
			return fmt.Errorf("got %d, want %d", len(spans), n)
		}
		return nil
	})
	return spans
}

func (c *collector) received() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.json
}

const writerSpan = "b7ad6b7169203331"

func traceID(n int) string { return fmt.Sprintf("0af7651916cd43dd%016x", n) }

func traceparent(n int) string { return "00-" + traceID(n) + "-" + writerSpan + "-01" }
