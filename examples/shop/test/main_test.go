// Package test has the tests of the shop. Those that need Temporal are in the folder temporal.
package test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/walferry/walferry/examples/shop"
	"github.com/walferry/walferry/examples/shop/internal/harness"
	"github.com/walferry/walferry/examples/shop/internal/shoptest"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// The types of the coordinator's messages.
const (
	doStock        message.Type = "purchase.stock.do"
	confirmStock   message.Type = "purchase.stock.confirm"
	undoStock      message.Type = "purchase.stock.undo"
	doPayment      message.Type = "purchase.payment.do"
	confirmPayment message.Type = "purchase.payment.confirm"
	reply          message.Type = "purchase.reply"
)

var postgres *servers.PG

func TestMain(m *testing.M) {
	if os.Getenv("SHOP_MAIN") != "" { // started by TestEndToEnd
		os.Exit(harness.Main(harness.Styles()))
	}
	var err error
	if postgres, err = shoptest.Postgres(context.Background()); err == nil {
		m.Run()
		err = postgres.Close()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func newShop(t *testing.T, style string) *shoptest.Shop {
	i := slices.IndexFunc(shop.Styles(), func(s shop.Style) bool { return s.Name == style })
	return shoptest.New(t, postgres, shop.Styles()[i])
}

func inEachStyle(t *testing.T, test func(*testing.T, *shoptest.Shop)) {
	for _, style := range shop.Styles() {
		t.Run(style.Name, func(t *testing.T) { test(t, shoptest.New(t, postgres, style)) })
	}
}

func express(id string) message.Order {
	o := shoptest.Order(id)
	o.Express = true
	return o
}

func failCommit(func() error) error { return errors.New("the test lets COMMIT fail") }

func wantHTTP(t *testing.T, s *shoptest.Shop, path string, status int, text string) {
	t.Helper()
	got := httptest.NewRecorder()
	s.Services[service.Order].Mux.ServeHTTP(got, httptest.NewRequest(http.MethodGet, path, nil))
	if got.Code != status || !strings.Contains(got.Body.String(), text) {
		t.Fatalf("GET %s: got %d %s, want %d with %s", path, got.Code, got.Body, status, text)
	}
}

// TestEndToEnd kills each service, walferry, the broker and Postgres once. The harness fails if a message leaves the trace of its purchase.
func TestEndToEnd(t *testing.T) {
	var exporters sync.Map // the services whose spans have arrived by OTLP
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // a kill can cut it
		if name := regexp.MustCompile(`(?s)service\.name.{4}([a-z]+)`).FindSubmatch(body); name != nil && r.URL.Path == "/v1/traces" {
			exporters.Store(string(name[1]), true)
		}
	}))
	defer collector.Close()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "--walferry=../../../bin/walferry",
		"--style=tcc", "--orders=200", "--faults", "--kills=1", "--deadline=4s", "--seed=1")
	cmd.Env = append(os.Environ(), "SHOP_MAIN=1", "GORACE=halt_on_error=1", "OTEL_EXPORTER_OTLP_ENDPOINT="+collector.URL)
	got, err := cmd.CombinedOutput()
	for _, want := range []string{
		`shop: 200 orders, [1-9]\d* confirmed, [1-9]\d* cancelled, 0 inconsistent\n$`,
		`SIGKILL postgres`, `SIGKILL walferry`, `SIGKILL broker`, `[1-9]\d* duplicated`, `ms  order `, `ms  payment `, `ms  inventory `,
	} {
		if err != nil || !regexp.MustCompile(want).Match(got) {
			t.Fatalf("got error %v and this output, want %q:\n%s", err, want, got)
		}
	}
	for _, name := range []string{service.Order, service.Payment, service.Inventory} {
		if _, ok := exporters.Load(name); !ok {
			t.Errorf("the collector has no spans of the service %s", name)
		}
	}
}

func TestOnJetStream(t *testing.T) { runOn(t, service.NATS) }

// runOn runs the shop without faults. The harness fails unless each message is handled, in the trace of its purchase.
func runOn(t *testing.T, sink string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "--walferry=../../../bin/walferry", "--sink="+sink, "--style=orchestration", "--orders=100", "--seed=1")
	cmd.Env = append(os.Environ(), "SHOP_MAIN=1", "GORACE=halt_on_error=1")
	got, err := cmd.CombinedOutput()
	if want := regexp.MustCompile(`shop: 100 orders, [1-9]\d* confirmed, [1-9]\d* cancelled, 0 inconsistent\n$`); err != nil || !want.Match(got) {
		t.Fatalf("got error %v and this output, want %q:\n%s", err, want, got)
	}
}

// TestAnyOrderOfMessages delivers messages in random order and repeatedly, between timeouts and expiries.
func TestAnyOrderOfMessages(t *testing.T) {
	inEachStyle(t, func(t *testing.T, s *shoptest.Shop) {
		random := rand.New(rand.NewPCG(1, 1))
		for n := range 15 {
			s.Place(express(fmt.Sprint(n)))
			for inFlight := s.Sent(); len(inFlight) > 0; inFlight = append(inFlight, s.Sent()...) {
				i := random.IntN(len(inFlight))
				s.Deliver(inFlight[i])
				switch random.IntN(12) {
				case 0:
					s.TimeOut()
				case 1:
					s.MakeDue(service.Payment)
				default:
					inFlight = slices.Delete(inFlight, i, i+1)
				}
			}
		}
		if _, tcc := s.Services[service.Order].Jobs["expired"]; tcc {
			s.Job(service.Order, "expired")
			s.Settle()
		}
		s.WantProblems("")
		s.Want(service.Order, `SELECT count(DISTINCT state) FROM orders`, 2)
		wantHTTP(t, s, "/metrics", 200, `shop_handler_duration_seconds_count{handler="POST /orders",result="ok"} 15`)
	})
}

func TestOrderOvertakesRegistration(t *testing.T) {
	s := newShop(t, "tcc")
	s.Must(s.Post("/users", message.User{ID: "bob", CreditCents: 100}))
	registered := s.Sent(message.UserRegistered)[0]
	s.Must(s.Services[service.Order].Handle(t.Context(), registered))
	s.WantProblems("bob is not known to all three services")
	s.Place(message.Order{ID: "o", User: "bob", Item: "book", Quantity: 1, Cents: 100})
	s.Advance(doStock, reply)
	hold := s.Sent(doPayment)[0]
	if err := s.Services[service.Payment].Handle(t.Context(), hold); err == nil {
		t.Fatal("got no error without an account, want a retry")
	}
	s.Deliver(registered, hold)
	s.WantEnd(1)
}

func TestInvalidRequests(t *testing.T) {
	s := newShop(t, "tcc")
	for path, body := range map[string]any{
		"/orders":        message.Order{ID: "o", User: "ann", Item: "book", Quantity: 1, Cents: -1},
		"/orders/cancel": message.Order{ID: "unknown"},
		"/users":         message.User{},
		"/topups":        message.TopUp{ID: "t", User: "ann", Cents: 1},
	} {
		if err := s.Post(path, body); !strings.Contains(fmt.Sprint(err), "400 Bad Request") {
			t.Errorf("%s: got %v, want status 400", path, err)
		}
	}
}

// TestCheckFindsDamage shows that the proof can fail.
func TestCheckFindsDamage(t *testing.T) {
	for _, c := range []struct{ database, damage, want string }{
		{service.Payment, `UPDATE accounts SET balance = balance - 100`, "ann has 800 with 0 held, but should have 900 with 0 held"},
		{service.Payment, `UPDATE saga_barriers SET state = 'undone'; UPDATE accounts SET balance = 1000`, "o is confirmed, but its payment is undone"},
		{service.Payment, `UPDATE saga_barriers SET data = data::jsonb || '{"cents": 1}'; UPDATE accounts SET balance = 999`, "o is confirmed, but its payment is for other details"},
		{service.Inventory, `UPDATE items SET held = 1`, "book has 9 with 1 held, but should have 9 with 0 held"},
		{service.Inventory, `DELETE FROM saga_barriers; UPDATE items SET on_hand = 10`, "o is confirmed, but has no stock"},
		{service.Carrier, `DELETE FROM couriers`, "o is confirmed, but has no courier"},
	} {
		t.Run(c.want, func(t *testing.T) {
			s := newShop(t, "choreography")
			s.Place(express("o"))
			s.WantEnd(1)
			s.Exec(c.database, c.damage)
			s.WantProblems(c.want)
		})
	}
}
