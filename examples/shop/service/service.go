// Package service connects handlers to outbox, inbox, consume, saga, HTTP, traces and metrics.
package service

import (
	"context"
	"log/slog"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/sync/errgroup"

	"github.com/walferry/walferry/consume/telemetry/oteltraces"
	"github.com/walferry/walferry/consume/telemetry/prommetrics"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/inbox"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
	"github.com/walferry/walferry/saga/sagametrics"
)

// The names of the services. Each has a database of that name.
const (
	Order     = "order"
	Payment   = "payment"
	Inventory = "inventory"
	Carrier   = "carrier"
	Provider  = "provider" // of card payments
)

// IsOtherCompany reports whether a service stands for another company. It has only HTTP.
func IsOtherCompany(name string) bool { return name == Carrier || name == Provider }

// The names of the sagas.
const (
	Purchase = "purchase"
	TopUp    = "topup"
)

// Topics has one topic for each service that sends messages, which also gets its commands, one for the replies of each saga, and
// one for the requests to the payment provider.
func Topics() []string {
	return []string{"shop." + Order, "shop." + Payment, "shop." + Inventory, "shop." + Purchase, "shop." + TopUp, "shop." + Provider}
}

// DeadLetters is the topic for records that a service cannot read. It has no dot, because on JetStream the stream of events takes shop.>.
const DeadLetters = "shop-dead-letters"

// keepBarriers is this long because reconciliation adds up the barriers. A real service has a table of payments for that, and keeps the default.
const keepBarriers = 100 * 365 * 24 * time.Hour

// Config is the same for all services.
type Config struct {
	Sink     string            // Kafka, NATS or RabbitMQ
	Broker   string            // its addresses or its URL
	DSNs     map[string]string // by service; only reconciliation reads the databases of others
	Addrs    map[string]string // host:port of HTTP, by service
	Deadline time.Duration     // a step that takes longer times out; without a coordinator, the whole order
	Attempts int               // at a message, before it becomes a dead letter; 0: no limit
}

// HoldTime is how long a TCC reservation lasts. It is short for the tests. A real shop would choose a day, to outlast an outage.
func (c Config) HoldTime() time.Duration { return c.Deadline * 3 }

// CardTimeout is how long a top-up waits for the payment provider. A real shop would choose hours.
func (c Config) CardTimeout() time.Duration { return max(c.Deadline/4, time.Millisecond) }

// LongestSaga is how long an order may take with its compensation. Reconciliation ignores younger data.
func (c Config) LongestSaga() time.Duration { return 6 * c.Deadline }

// Service is one process with one database. Add handlers, routes and jobs, and then call Run.
type Service struct {
	Config
	Name     string
	DB       inbox.Beginner
	Outbox   *outbox.Writer
	Sagas    *saga.Engine
	Barrier  *saga.Barrier[message.Order] // of the step that this service has in a purchase
	Handlers Handlers
	Jobs     map[string]Job
	Mux      *http.ServeMux
	Metrics  promauto.Factory

	inbox     inbox.Inbox
	client    *http.Client
	durations *prometheus.HistogramVec
	consumed  *prommetrics.Metrics
}

// Job is work that a service does when it starts, and again after each interval.
type Job struct {
	Interval time.Duration
	Run      func(context.Context) error
}

// New returns a service without handlers.
func New(name string, cfg Config, db inbox.Beginner) (*Service, error) {
	writer, err := outbox.New(outbox.Config{Topic: "shop.{aggregatetype}", Headers: []string{traceparent}, FromContext: oteltraces.Headers})
	if err != nil {
		return nil, err
	}
	registry := prometheus.NewRegistry()
	s := &Service{
		Config: cfg, Name: name, DB: db, Outbox: writer,
		Handlers: Handlers{}, Jobs: map[string]Job{},
		Mux: http.NewServeMux(), Metrics: promauto.With(registry), client: NewClient(), consumed: prommetrics.New(),
	}
	registry.MustRegister(s.consumed)
	if !IsOtherCompany(name) {
		s.Sagas, err = saga.NewEngine(saga.Config{DB: db, Outbox: writer, Router: s.Handlers, KeepBarriers: keepBarriers})
		if err != nil {
			return nil, err
		}
		registry.MustRegister(sagametrics.New(s.Sagas))
	}
	s.durations = s.Metrics.NewHistogramVec(prometheus.HistogramOpts{
		Name: "shop_handler_duration_seconds", Help: "Time to handle an HTTP request.",
	}, []string{"handler", "result"})
	s.Mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	return s, nil
}

// Run serves until ctx ends or an error needs a person.
func (s *Service) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	if len(s.Handlers) > 0 {
		// Replies may have arrived while the service was down, so it subscribes at the start.
		consumer, err := s.consumer()
		if err != nil {
			return err
		}
		group.Go(func() error { return consumer.Run(ctx) })
		group.Go(func() error {
			s.Sagas.Run(ctx)
			return nil
		})
	}
	for name, job := range s.Jobs {
		group.Go(func() error {
			for ctx.Err() == nil {
				if err := job.Run(ctx); err != nil && ctx.Err() == nil {
					slog.Warn("a job failed, and will run again", "job", name, "error", err)
				}
				Sleep(ctx, job.Interval)
			}
			return nil
		})
	}
	group.Go(func() error { return s.serveHTTP(ctx) })
	return group.Wait()
}

// Sleep returns after d, or when ctx ends.
func Sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
