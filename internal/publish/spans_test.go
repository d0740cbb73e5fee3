package publish

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/tracing"
	"github.com/walferry/walferry/internal/lib/pgoutput"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/kafka"
)

// What spans say is tested with a real receiver, in test/traces. This is about their cost.

// routing is a sink that makes a message of each event, and acknowledges it.
type routing struct {
	sink.Sink
	router  *route.Router
	message route.Message
}

func (r *routing) Publish(ctx context.Context, ev *decode.Event, _ time.Time, done func(error)) error {
	err := r.router.Fill(ctx, &r.message, ev)
	if err == nil {
		done(nil)
	}
	return err
}

// tracedRows returns a function that decodes and publishes the next row, each with a trace of its own. No broker's client takes part.
// ratio is the share that is sampled; "" turns traces off.
func tracedRows(tb testing.TB, ratio, options, form string) (next func()) {
	must := func(err error) {
		if err != nil {
			tb.Fatal(err)
		}
	}
	ctx := tb.Context()
	var tracer *tracing.Tracer
	if ratio != "" {
		collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) }))
		tb.Cleanup(collector.Close)
		env := map[string]string{"OTEL_EXPORTER_OTLP_ENDPOINT": collector.URL, "OTEL_TRACES_SAMPLER": "traceidratio", "OTEL_TRACES_SAMPLER_ARG": ratio}
		settings, err := tracing.FromEnvironment(func(name string) string { return env[name] }, "run", "dev")
		must(err)
		tracer = tracing.Start(ctx, settings)
		tb.Cleanup(tracer.Close)
	}
	cfg, err := config.Parse("walferry.yaml", fmt.Appendf(nil,
		"databases: [{name: a, dsn: host=a, slot: a, publication: a, outbox: [{table: outbox, %s}]}]\nkafka: {brokers: 'a:1'}", options), os.LookupEnv)
	must(err)
	o := database.DB{Settings: database.Settings{Database: cfg.Databases[0], Kafka: cfg.Kafka, Sink: cfg.Sink, Checkpoint: cfg.Checkpoint}, Classify: kafka.Classify}
	o.Tracer = tracer
	open := func(context.Context) (sink.Sink, error) { return &routing{router: route.New(o.RouteConfig())}, nil }
	out, err := Start(ctx, Options{DB: o, Open: open})
	must(err)

	relation := pgoutput.Relation{ID: 1, Namespace: "public", Name: "outbox"}
	for _, name := range []string{"id", "aggregatetype", "aggregateid", "type", "payload", "trace"} {
		relation.Columns = append(relation.Columns, pgoutput.Column{Name: name, TypeOID: decode.TextOID, TypeMod: -1})
	}
	decoder, random, rows := decode.NewDecoder(o.DecodeConfig()), rand.New(rand.NewPCG(1, 2)), make([][]byte, 10_000)
	_, _ = decoder.Decode(pgoutput.AppendBegin(nil, 0x15A1DB3, time.Now(), 1)) // after an error, the rows fail too
	_, _ = decoder.Decode(pgoutput.AppendRelation(nil, relation))
	for i := range rows {
		trace := fmt.Sprintf(form, fmt.Sprintf("00-%016x%016x-b7ad6b7169203331-01", random.Uint64(), random.Uint64()))
		rows[i] = pgoutput.AppendInsert(nil, 1, []pgoutput.Value{
			pgoutput.Text("0199c2b0-7c2e-7000-8000-000000000001"), pgoutput.Text("order"), pgoutput.Text("42"), pgoutput.Text("OrderPlaced"),
			pgoutput.Text(fmt.Sprintf(`{"note": "%0240d"}`, i)), pgoutput.Text(trace),
		})
	}
	i, at := 0, time.Now()
	return func() {
		c, err := decoder.Decode(rows[i%len(rows)])
		must(err)
		_, err = out.Event(ctx, &c.Event, at, nil)
		must(err)
		i++
	}
}

func TestAnEventThatIsNotSampledAllocatesNoMore(t *testing.T) {
	const options = "headers: {traceparent: trace}"
	if off, on := testing.AllocsPerRun(1000, tracedRows(t, "", options, "%s")), testing.AllocsPerRun(1000, tracedRows(t, "0", options, "%s")); on > off {
		t.Errorf("got %v allocations with traces, want the %v without", on, off)
	}
}

// BenchmarkTraces reports the CPU time of the whole process, with the exporter and a collector that reads nothing.
func BenchmarkTraces(b *testing.B) {
	cpu := func() int64 {
		var u syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // it fails only for wrong arguments
		return u.Utime.Nano() + u.Stime.Nano()
	}
	for _, c := range [][3]string{{"column", "headers: {traceparent: trace}", "%s"}, {"json", "columns: {tracecontext: trace}", `{"traceparent": %q}`}} {
		for _, ratio := range []string{"", "0", "0.01", "1"} {
			b.Run(c[0]+"/sampled="+ratio, func(b *testing.B) {
				next := tracedRows(b, ratio, c[1], c[2])
				b.ReportAllocs()
				before := cpu()
				for b.Loop() {
					next()
				}
				b.ReportMetric(float64(cpu()-before)/float64(b.N), "cpu-ns/op")
			})
		}
	}
}
