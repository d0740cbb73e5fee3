// Command service is a billing service. For each OrderPlaced it writes one invoice, and announces it with an InvoiceIssued.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/kafka"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/consume/telemetry/oteltraces"
	"github.com/walferry/walferry/consume/telemetry/prommetrics"
	"github.com/walferry/walferry/inbox"
	"github.com/walferry/walferry/outbox"
)

const (
	name        = "billing" // of the consumer group, and in the inbox
	concurrency = 16
	schema      = "CREATE TABLE IF NOT EXISTS invoices (number bigserial PRIMARY KEY, order_id text NOT NULL, cents bigint NOT NULL)"
)

type orderPlaced struct {
	Cents int64 `json:"cents"`
}

type billing struct {
	pool   *pgxpool.Pool
	inbox  inbox.Inbox
	outbox *outbox.Writer
	router subscribe.Router
}

// bill is all of the business logic. The invoice, the new event and the memory of the old one are committed together.
func (b *billing) bill(ctx context.Context, tx pgx.Tx, e event.Event, order orderPlaced) error {
	if order.Cents <= 0 || len(e.Key) == 0 {
		return subscribe.Permanent(errors.New("the order has no amount or no key"))
	}
	var number int64
	err := tx.QueryRow(ctx, "INSERT INTO invoices (order_id, cents) VALUES ($1, $2) RETURNING number", string(e.Key), order.Cents).Scan(&number)
	if err != nil {
		return err
	}
	payload, err := json.Marshal(map[string]int64{"number": number, "cents": order.Cents})
	if err != nil {
		return err
	}
	return b.outbox.Write(ctx, tx, outbox.Event{AggregateType: "invoice", AggregateID: string(e.Key), Type: "InvoiceIssued", Payload: payload})
}

// open connects to the database, and creates the tables. A larger service would leave that to its migrations.
func open(ctx context.Context, dsn string) (*billing, error) {
	cfg, err := pgxpool.ParseConfig(dsn)
	if err != nil {
		return nil, err
	}
	cfg.MaxConns = concurrency + 2 // one for each handler, and some for everything else
	b := &billing{}
	if b.outbox, err = outbox.New(outbox.Config{Headers: []string{"traceparent"}, FromContext: oteltraces.Headers}); err != nil {
		return nil, err
	}
	if b.pool, err = pgxpool.NewWithConfig(ctx, cfg); err != nil {
		return nil, err
	}
	b.router.On("OrderPlaced", subscribe.JSON(subscribe.Once(b.inbox.For(b.pool, name), b.bill)))
	_, err = b.pool.Exec(ctx, schema+";"+b.inbox.Schema()+";"+b.outbox.Schema())
	return b, err
}

// run consumes until ctx ends, and serves /readyz and /metrics.
func (b *billing) run(ctx context.Context, brokers []string, listen string) error {
	if err := b.inbox.Check(ctx, b.pool); err != nil {
		return err
	}
	if err := b.outbox.Check(ctx, b.pool); err != nil {
		log.Print(err) // events wait in the outbox until walferry is repaired
	}
	m := prommetrics.New()
	// Only this constructor knows the broker.
	consumer, err := kafka.New(subscribe.Config{
		Group: name, Topics: []string{"outbox.event.order"}, Concurrency: concurrency, Timeout: 10 * time.Second,
		DeadLetters: name + ".dead-letters", Attempts: 10, Hooks: []subscribe.Hooks{oteltraces.Hooks(nil), m.Hooks()},
	}, b.router.Handle, kgo.SeedBrokers(brokers...))
	if err != nil {
		return err
	}
	m.Watch(name, consumer)
	prometheus.MustRegister(m)
	http.Handle("GET /metrics", promhttp.Handler())
	http.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if err := consumer.Ready(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	server := &http.Server{Addr: listen, ReadHeaderTimeout: 10 * time.Second}
	go func() { log.Fatal(server.ListenAndServe()) }()
	return consumer.Run(ctx)
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM) //nolint:forbidigo // the first context
	defer stop()
	if os.Getenv("DSN") == "" || os.Getenv("KAFKA") == "" {
		log.Fatal("set DSN to the database, and KAFKA to the brokers")
	}
	b, err := open(ctx, os.Getenv("DSN"))
	if err == nil {
		err = b.run(ctx, strings.Split(os.Getenv("KAFKA"), ","), cmp.Or(os.Getenv("LISTEN"), "127.0.0.1:8080"))
	}
	if err != nil {
		log.Fatal(err)
	}
}
