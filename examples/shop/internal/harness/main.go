// Package harness starts servers and services, places orders, injects faults, and checks the result.
// You need not read it to learn the patterns. The services contain no code for faults.
package harness

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/walferry/walferry/examples/shop"
	"github.com/walferry/walferry/examples/shop/reconcile"
	"github.com/walferry/walferry/examples/shop/service"
)

// Style is a style, and the server that only this style needs.
type Style struct {
	shop.Style
	Server func(dir string) (*Process, error) // nil: none
}

// Styles returns the styles that need only Postgres and a broker.
func Styles() (styles []Style) {
	for _, style := range shop.Styles() {
		styles = append(styles, Style{Style: style})
	}
	return styles
}

type options struct {
	style, sink, walferry   string
	orders, kills           int
	faults, realKafka, keep bool
	seed                    uint64
	deadline, outage        time.Duration
}

// Main is the command line, and returns the exit code. The harness starts each service as this program with the flag --serve.
func Main(styles []Style) int {
	var o options
	flags := flag.NewFlagSet("shop", flag.ExitOnError)
	flags.StringVar(&o.style, "style", "", "run only this style")
	flags.StringVar(&o.sink, "sink", service.Kafka, "the broker: kafka, nats or rabbitmq")
	flags.IntVar(&o.orders, "orders", 1000, "orders for each style")
	flags.BoolVar(&o.faults, "faults", false, "kill processes; with Kafka, also duplicate and delay messages")
	flags.IntVar(&o.kills, "kills", 2, "with --faults: how often each process is killed")
	flags.BoolVar(&o.realKafka, "real-kafka", false, "use Apache Kafka from 'make servers' instead of the embedded broker")
	flags.BoolVar(&o.keep, "keep", false, "keep logs and traces after a successful run too")
	flags.Uint64Var(&o.seed, "seed", rand.Uint64N(1e6), "chooses the orders and the kills")
	flags.DurationVar(&o.deadline, "deadline", 10*time.Second, "a step that takes longer times out; without a coordinator, the whole order")
	flags.DurationVar(&o.outage, "provider-outage", 0, "stop the payment provider for at least this long, and replay the dead letters at the end")
	flags.StringVar(&o.walferry, "walferry", "bin/walferry", "the binary that 'make build' creates")
	name := flags.String("serve", "", "run only this service, with service.Config as JSON in SHOP_CONFIG")
	_ = flags.Parse(os.Args[1:]) // exits after an error

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM) //nolint:forbidigo // the first context
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process immediately
	styles = slices.DeleteFunc(styles, func(s Style) bool { return o.style != "" && s.Name != o.style })
	var err error
	switch {
	case len(styles) == 0:
		err = fmt.Errorf("this program has no style %q: run `make shop` with STYLE=choreography, orchestration, tcc or temporal", o.style)
	case o.orders <= 0 || o.deadline <= 0 || o.kills < 0:
		err = errors.New("--orders and --deadline must be positive, and --kills must not be negative")
	case o.outage < 0 || o.outage > 0 && o.faults:
		err = errors.New("--provider-outage must not be negative, and cannot be combined with --faults")
	case !slices.Contains([]string{service.Kafka, service.NATS, service.RabbitMQ}, o.sink):
		err = errors.New("--sink must be kafka, nats or rabbitmq")
	case o.realKafka && o.sink != service.Kafka:
		err = errors.New("--real-kafka needs --sink kafka")
	case *name == "broker":
		err = serveBroker(ctx, flags.Arg(0), flags.Arg(1))
	case *name != "":
		err = serve(ctx, *name, styles[0].Style)
	default:
		err = runAll(ctx, o, styles)
	}
	if err != nil {
		say(os.Stderr, "shop: %v", err)
		return 1
	}
	return 0
}

func serve(ctx context.Context, name string, style shop.Style) error {
	var cfg service.Config
	if err := json.Unmarshal([]byte(os.Getenv("SHOP_CONFIG")), &cfg); err != nil {
		return fmt.Errorf("read SHOP_CONFIG: %w", err)
	}
	var collector []sdktrace.TracerProviderOption
	if os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT")+os.Getenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") != "" {
		exporter, err := otlptracehttp.New(ctx)
		if err != nil {
			return fmt.Errorf("export traces by OTLP: %w", err)
		}
		collector = append(collector, sdktrace.WithBatcher(exporter, sdktrace.WithBatchTimeout(100*time.Millisecond))) // a run ends with kills
	}
	if err := service.ExportTraces(os.Stdout, collector...); err != nil {
		return err
	}
	return shop.Serve(ctx, name, withReceipts(style), cfg)
}

func runAll(ctx context.Context, o options, styles []Style) error {
	for _, variable := range os.Environ() { // these would change how we connect to our own Postgres
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "PG") {
			_ = os.Unsetenv(name) // cannot fail on Unix
		}
	}
	var total reconcile.Report
	for _, style := range styles {
		report, err := runStyle(ctx, o, style)
		if err != nil {
			return fmt.Errorf("%s: %w", style.Name, err)
		}
		total.Orders += report.Orders
		total.Confirmed += report.Confirmed
		total.Cancelled += report.Cancelled
		total.Problems = append(total.Problems, report.Problems...)
	}
	say(os.Stdout, "shop: %s", summary(total))
	if len(total.Problems) > 0 {
		return errors.New("the services are inconsistent: see the problems above")
	}
	return nil
}

func summary(r reconcile.Report) string {
	return fmt.Sprintf("%d orders, %d confirmed, %d cancelled, %d inconsistent", r.Orders, r.Confirmed, r.Cancelled, len(r.Problems))
}

func say(w io.Writer, format string, args ...any) { _, _ = fmt.Fprintf(w, format+"\n", args...) }
