// Package shoptest runs the services in the process of a test, on a real Postgres. The test decides when each message arrives.
package shoptest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/examples/shop"
	"github.com/walferry/walferry/examples/shop/internal/harness"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/reconcile"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// Each shop starts with Stock books, and with one user who has Credit cents.
const (
	Stock  = 10
	Credit = 1000
)

// Shop has all services. Their jobs run only if the test runs them.
type Shop struct {
	Services map[string]*service.Service
	Config   service.Config

	t     *testing.T
	style shop.Style
	pools map[string]*pgxpool.Pool
}

// Order returns an order for one book.
func Order(id string) message.Order {
	return message.Order{ID: id, User: "ann", Item: "book", Quantity: 1, Cents: 100}
}

// New creates a shop. It empties the databases of pg, so tests must not run in parallel.
func New(t *testing.T, pg *servers.PG, style shop.Style) *Shop {
	s := &Shop{
		Services: map[string]*service.Service{}, t: t, style: style, pools: map[string]*pgxpool.Pool{},
		Config: service.Config{DSNs: map[string]string{}, Addrs: map[string]string{}, Deadline: time.Hour},
	}
	for _, name := range shop.Names() {
		s.Config.DSNs[name] = pg.DSN(name)
		pool, err := pgxpool.New(t.Context(), pg.DSN(name))
		s.Must(err)
		t.Cleanup(pool.Close)
		s.pools[name] = pool
		s.Exec(name, `DROP SCHEMA public CASCADE; CREATE SCHEMA public;`+s.Restart(name))
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.Services[name].Mux.ServeHTTP(w, r) }))
		t.Cleanup(server.Close)
		s.Config.Addrs[name] = server.Listener.Addr().String()
	}
	s.Exec(service.Inventory, `INSERT INTO items VALUES ('book', $1, $1)`, Stock)
	s.Must(s.Post("/users", message.User{ID: "ann", CreditCents: Credit}))
	s.Settle()
	return s
}

// Postgres starts a server with a database for each service.
func Postgres(ctx context.Context) (*servers.PG, error) {
	pg, err := servers.Postgres(ctx, "18", servers.PostgresOptions{})
	if err != nil {
		return nil, err
	}
	admin, err := pgxpool.New(ctx, pg.DSN("postgres"))
	if err != nil {
		return nil, errors.Join(err, pg.Close())
	}
	defer admin.Close()
	for _, name := range shop.Names() {
		if _, err := admin.Exec(ctx, `CREATE DATABASE `+pgx.Identifier{name}.Sanitize()); err != nil {
			return nil, errors.Join(err, pg.Close())
		}
	}
	return pg, nil
}

// Restart replaces a service by a new one on the same database.
func (s *Shop) Restart(name string) (schema string) {
	var err error
	s.Services[name], schema, err = shop.New(name, s.style, s.Config, s.pools[name])
	s.Must(err)
	return schema
}

// Must ends the test after an error.
func (s *Shop) Must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// Post sends a request to the order service.
func (s *Shop) Post(path string, body any) error {
	_, err := s.Services[service.Order].Call(s.t.Context(), service.Order, path, body)
	return err
}

// Place places orders.
func (s *Shop) Place(orders ...message.Order) {
	s.t.Helper()
	for _, o := range orders {
		s.Must(s.Post("/orders", o))
	}
}

// Sent removes the messages of some types from the outboxes, or all. It returns the records that walferry would publish.
func (s *Shop) Sent(types ...message.Type) []event.Message {
	s.t.Helper()
	records := s.take(types)
	if len(types) > 0 && len(records) == 0 {
		s.t.Fatalf("got no message, want %v", types)
	}
	return records
}

func (s *Shop) take(types []message.Type) (records []event.Message) {
	s.t.Helper()
	for _, name := range []string{service.Order, service.Inventory, service.Payment} {
		rows, _ := s.pools[name].Query(s.t.Context(), `DELETE FROM outbox WHERE $1::text[] IS NULL OR type = ANY($1)
			RETURNING id::text, aggregatetype, aggregateid, type, payload::text`, types) // ForEachRow returns the error
		var id, topic, key, kind, payload string
		_, err := pgx.ForEachRow(rows, []any{&id, &topic, &key, &kind, &payload}, func() error {
			records = append(records, event.Message{
				Topic: "shop." + topic, Key: []byte(key), Value: []byte(payload),
				Headers: map[string]string{"id": id, "type": kind},
			})
			return nil
		})
		s.Must(err)
	}
	return records
}

// Deliver hands the records to all services, one record after another.
func (s *Shop) Deliver(records ...event.Message) {
	s.t.Helper()
	for _, r := range records {
		for name, receiver := range s.Services {
			if err := receiver.Handle(s.t.Context(), r); err != nil {
				s.t.Errorf("%s handles %s: %v", name, r.Value, err)
			}
		}
	}
}

// Race delivers the records at the same time.
func (s *Shop) Race(records ...event.Message) {
	var all sync.WaitGroup
	for _, r := range records {
		all.Go(func() { s.Deliver(r) })
	}
	all.Wait()
}

// Advance delivers the messages of each type in turn.
func (s *Shop) Advance(types ...message.Type) {
	s.t.Helper()
	for _, t := range types {
		s.Deliver(s.Sent(t)...)
	}
}

// Settle delivers messages until the outboxes are empty.
func (s *Shop) Settle() {
	s.t.Helper()
	for records := s.Sent(); len(records) > 0; records = s.Sent() {
		s.Deliver(records...)
	}
}

// Job runs a job once.
func (s *Shop) Job(name, job string) {
	s.t.Helper()
	s.Must(s.Services[name].Jobs[job].Run(s.t.Context()))
}

// Tick handles the timers, time limits and holds of a service that are due.
func (s *Shop) Tick(name string) {
	s.t.Helper()
	s.Must(s.Services[name].Sagas.Tick(s.t.Context()))
}

// MakeDue ends the time of all timers, time limits and holds of a service.
func (s *Shop) MakeDue(name string) {
	for _, table := range []string{"saga_timers", "saga_instances", "saga_barriers"} {
		s.Exec(name, `UPDATE `+table+` SET due_at = now() WHERE due_at IS NOT NULL`)
	}
}

// TimeOut lets all open orders and top-ups time out. Without a coordinator, that sends OrderTimedOut.
func (s *Shop) TimeOut() {
	s.t.Helper()
	s.Deliver(s.LastNotices()...)
}

// LastNotices lets time pass until a coordinator is about to compensate, and returns the timeout notices that make it do so.
// The commands that it has repeated meanwhile are lost.
func (s *Shop) LastNotices() []event.Message {
	s.t.Helper()
	first := s.passTimeLimits()
	if len(first) == 0 {
		return nil
	}
	var earlier []string
	s.Must(s.pools[service.Order].QueryRow(s.t.Context(), `SELECT array(SELECT id::text FROM outbox)`).Scan(&earlier))
	s.Deliver(first...)
	s.Exec(service.Order, `DELETE FROM outbox WHERE type LIKE '%.do' AND id::text <> ALL ($1)`, earlier)
	return s.passTimeLimits()
}

func (s *Shop) passTimeLimits() (notices []event.Message) {
	s.t.Helper()
	s.MakeDue(service.Order)
	s.Tick(service.Order)
	return s.take([]message.Type{service.Purchase + ".timeout", service.TopUp + ".timeout"})
}

// Background runs fn until the test ends.
func (s *Shop) Background(fn func(context.Context) error) {
	ended := make(chan error)
	go func() { ended <- fn(s.t.Context()) }()
	s.t.Cleanup(func() { s.Must(<-ended) })
}

// Exec runs SQL in the database of a service.
func (s *Shop) Exec(name, sql string, args ...any) {
	s.t.Helper()
	_, err := s.pools[name].Exec(s.t.Context(), sql, args...)
	s.Must(err)
}

func (s *Shop) compare(name, sql string, want any) error {
	var got any
	if err := s.pools[name].QueryRow(s.t.Context(), sql).Scan(&got); err != nil || fmt.Sprint(got) != fmt.Sprint(want) {
		return errors.Join(fmt.Errorf("%s: %s: got %v, want %v", name, sql, got, want), err)
	}
	return nil
}

// Want checks the result of a query.
func (s *Shop) Want(name, sql string, want any) {
	s.t.Helper()
	s.Must(s.compare(name, sql, want))
}

// Await waits for the result of a query.
func (s *Shop) Await(name, sql string, want any) {
	s.t.Helper()
	s.Must(harness.Retry(s.t.Context(), func() error { return s.compare(name, sql, want) }))
}

// WantProblems checks what reconciliation finds in all data. Problems are separated by semicolons.
func (s *Shop) WantProblems(want string) {
	s.t.Helper()
	report, err := reconcile.Check(s.t.Context(), s.Config.DSNs, 0)
	s.Must(err)
	var problems []string
	for _, p := range report.Problems {
		problems = append(problems, p.ID+" "+p.What)
	}
	if got := strings.Join(problems, "; "); got != want {
		s.t.Fatalf("got problems %q, want %q", got, want)
	}
}

// WantEnd delivers the remaining messages. It checks that the shop is consistent, and how many orders are confirmed.
func (s *Shop) WantEnd(confirmed int) {
	s.t.Helper()
	s.Settle()
	s.WantProblems("")
	s.Want(service.Order, `SELECT count(*) FROM orders WHERE state = 'confirmed'`, confirmed)
}
