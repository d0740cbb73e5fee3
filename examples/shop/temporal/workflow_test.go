package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"go.temporal.io/sdk/client"
	"go.temporal.io/sdk/temporal"
	"go.temporal.io/sdk/worker"
	"go.temporal.io/sdk/workflow"

	"github.com/walferry/walferry/examples/shop/internal/harness"
	"github.com/walferry/walferry/examples/shop/internal/shoptest"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/outbox"
)

// These tests use a real server. The SDK's test environment gives up after ten attempts, where a server never does.
var (
	postgres *servers.PG
	engine   client.Client
)

func TestMain(m *testing.M) {
	if err := withServers(context.Background(), m); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func withServers(ctx context.Context, m *testing.M) (err error) {
	dir, err := os.MkdirTemp("", "shop-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	p, err := server(harness.FreeAddr(), dir)
	if err != nil {
		return err
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	p.Dir, p.OnExit = dir, fail
	defer func() { err = errors.Join(err, p.Kill()) }()
	if err := p.Start(ctx); err != nil {
		return err
	}
	if engine, err = newClient(p.Addr); err != nil {
		return err
	}
	defer engine.Close()
	if postgres, err = shoptest.Postgres(ctx); err != nil {
		return err
	}
	m.Run()
	return postgres.Close()
}

// newShop returns a shop and an order. The order's ID is also the name of the task queue.
func newShop(t *testing.T) (*shoptest.Shop, message.Order) {
	id := outbox.NewID().String()
	return shoptest.New(t, postgres, style(engine, id)), shoptest.Order(id)
}

func purchase(s *shoptest.Shop, o message.Order) {
	s.Background(s.Services[service.Order].Jobs["worker"].Run)
	s.Place(o)
	s.Settle()
}

func awaitWorkflow(t *testing.T, o message.Order) error {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	return engine.GetWorkflow(ctx, o.ID, "").Get(ctx, nil)
}

// loseAnswers lets the forward step of a service commit, but report an error.
func loseAnswers(s *shoptest.Shop, name string) {
	routes, lossy := s.Services[name].Mux, http.NewServeMux()
	lossy.Handle("/", routes)
	lossy.HandleFunc("/take", func(w http.ResponseWriter, r *http.Request) {
		routes.ServeHTTP(httptest.NewRecorder(), r)
		http.Error(w, "the test loses the answer", http.StatusServiceUnavailable)
	})
	s.Services[name].Mux = lossy
}

func TestStepRunsButTimesOut(t *testing.T) {
	s, o := newShop(t)
	s.Services[service.Order].Deadline = 8 * time.Second
	loseAnswers(s, service.Payment)
	purchase(s, o)
	s.Must(awaitWorkflow(t, o))
	s.Want(service.Order, `SELECT reason FROM orders`, message.OrderTimedOut)
	s.Want(service.Payment, `SELECT count(*) FROM outbox WHERE type = 'PaymentTaken'`, 1)
	s.WantEnd(0)
}

func TestCancelDuringEachStep(t *testing.T) {
	for _, name := range []string{service.Inventory, service.Payment} {
		t.Run(name, func(t *testing.T) {
			s, o := newShop(t)
			loseAnswers(s, name)
			purchase(s, o)
			s.Await(name, `SELECT state FROM saga_barriers`, "done")
			s.Must(s.Post("/orders/cancel", o))
			s.Advance(message.CancelRequested)
			s.Must(awaitWorkflow(t, o))
			s.Want(service.Order, `SELECT reason FROM orders`, message.CancelRequested)
			s.WantEnd(0)
		})
	}
}

func TestCompensationNeverGivesUp(t *testing.T) {
	s, o := newShop(t)
	o.Cents = shoptest.Credit + 1
	s.Exec(service.Inventory, `ALTER TABLE saga_barriers ADD CONSTRAINT broken CHECK (state <> 'undone')`)
	purchase(s, o)
	s.Must(harness.Retry(t.Context(), func() error {
		got, err := engine.DescribeWorkflow(t.Context(), o.ID, "")
		if err != nil {
			return err
		}
		if pending := got.RawResponse.GetPendingActivities(); len(pending) != 1 || pending[0].GetAttempt() < 12 {
			return fmt.Errorf("got activities %v, want one at attempt 12", pending)
		}
		return nil
	}))
	for range 4 {
		s.TimeOut()
		s.Advance(message.OrderTimedOut)
	}
	s.WantProblems(o.ID + " is still stuck")
	s.Exec(service.Inventory, `ALTER TABLE saga_barriers DROP CONSTRAINT broken`)
	s.Must(awaitWorkflow(t, o))
	s.WantEnd(0)
}

func TestRedeliveryStartsNoSecondWorkflow(t *testing.T) {
	s, o := newShop(t)
	s.Place(o)
	placed := s.Sent(message.OrderPlaced)
	s.Deliver(placed...)
	want := engine.GetWorkflow(t.Context(), o.ID, "").GetRunID()
	s.Deliver(placed...) // while the workflow is open
	s.Background(s.Services[service.Order].Jobs["worker"].Run)
	s.Must(awaitWorkflow(t, o))
	s.Deliver(placed...) // after its end
	s.Must(s.Post("/orders/cancel", o))
	s.WantEnd(1)
	if got := engine.GetWorkflow(t.Context(), o.ID, "").GetRunID(); got != want || got == "" {
		t.Errorf("got run %q, want %q", got, want)
	}
}

func TestCancelArrivesFirst(t *testing.T) {
	s, o := newShop(t)
	s.Place(o)
	s.Must(s.Post("/orders/cancel", o))
	s.Advance(message.CancelRequested, message.OrderPlaced)
	s.Background(s.Services[service.Order].Jobs["worker"].Run)
	s.Must(awaitWorkflow(t, o))
	s.WantEnd(0)
}

// A worker has confirmed the order, and has crashed before the server recorded that. The next worker starts after the deadline.
func TestFirstDecisionStands(t *testing.T) {
	s, o := newShop(t)
	s.Services[service.Order].Deadline = 0
	s.Place(o)
	a := &Activities{s.Services[service.Order]}
	_, stockErr := a.TakeStock(t.Context(), o)
	_, paymentErr := a.TakePayment(t.Context(), o)
	_, err := a.Decide(t.Context(), o, message.PaymentTaken)
	s.Must(errors.Join(stockErr, paymentErr, err))
	purchase(s, o)
	s.Must(awaitWorkflow(t, o))
	s.WantEnd(1)
}

// This is TestCancelDuringEachStep, with a workflow that lacks one line.
func TestWithoutDisconnectedContext(t *testing.T) {
	s, o := newShop(t)
	loseAnswers(s, service.Payment)
	w := worker.New(engine, o.ID, worker.Options{})
	w.RegisterWorkflowWithOptions(func(ctx workflow.Context, o message.Order, deadline time.Duration) error {
		return finish(ctx, o, buy(ctx, o, workflow.Now(ctx).Add(deadline)))
	}, workflow.RegisterOptions{Name: "Purchase"})
	w.RegisterActivity(&Activities{s.Services[service.Order]})
	s.Must(w.Start())
	defer w.Stop()
	s.Place(o)
	s.Settle()
	s.Await(service.Payment, `SELECT state FROM saga_barriers`, "done")
	s.Must(engine.CancelWorkflow(t.Context(), o.ID, ""))
	if err := awaitWorkflow(t, o); !temporal.IsCanceledError(err) {
		t.Fatalf("got %v, want a cancelled workflow", err)
	}
	s.Want(service.Payment, `SELECT balance FROM accounts`, shoptest.Credit-o.Cents)
	s.Want(service.Order, `SELECT finished_at IS NULL FROM orders`, true)
}
