// Package service connects handlers to outbox, inbox, consume, HTTP, traces and metrics. It knows nothing of sagas.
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

	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/consume/telemetry/oteltraces"
	"github.com/walferry/walferry/consume/telemetry/prommetrics"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/inbox"
	"github.com/walferry/walferry/outbox"
)

// The names of the services. Each has a database of that name.
const (
	Order     = "order"
	Payment   = "payment"
	Inventory = "inventory"
	Carrier   = "carrier" // stands for another company: it has only HTTP
)

// Topics has one topic for each service that sends messages.
func Topics() []string { return []string{"shop." + Order, "shop." + Payment, "shop." + Inventory} }

// DeadLetters is the topic for records that a service cannot read. It has no dot, because on JetStream the stream of events takes shop.>.
const DeadLetters = "shop-dead-letters"

// Config is the same for all services.
type Config struct {
	Sink     string            // Kafka, NATS or RabbitMQ
	Broker   string            // its addresses or its URL
	DSNs     map[string]string // by service; only reconciliation reads the databases of others
	Addrs    map[string]string // host:port of HTTP, by service
	Deadline time.Duration     // an order that takes longer times out
}

// HoldTime is how long a TCC reservation lasts. It exceeds the deadline, so that a confirmation normally arrives in time.
func (c Config) HoldTime() time.Duration { return c.Deadline * 3 / 2 }

// LongestSaga is how long an order may take with its compensation. Reconciliation ignores younger data.
func (c Config) LongestSaga() time.Duration { return 6 * c.Deadline }

// Service is one process with one database. Add handlers, routes and jobs, and then call Run.
type Service struct {
	Config
	Name     string
	DB       inbox.Beginner
	Outbox   *outbox.Writer
	Handlers map[message.Type]subscribe.Handler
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
		Handlers: map[message.Type]subscribe.Handler{}, Jobs: map[string]Job{},
		Mux: http.NewServeMux(), Metrics: promauto.With(registry), client: NewClient(), consumed: prommetrics.New(),
	}
	registry.MustRegister(s.consumed)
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
