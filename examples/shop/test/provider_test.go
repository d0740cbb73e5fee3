package test

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/examples/shop/internal/shoptest"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/provider"
	"github.com/walferry/walferry/examples/shop/service"
)

var providerOutage = flag.Duration("provider-outage", 5*time.Second, "how long the provider is away in TestTheProviderIsAway")

func TestTheProviderIsStrict(t *testing.T) {
	s := newShop(t, "orchestration")
	for i, c := range []struct {
		key, path string
		cents     int
		want      string
	}{
		{"1", "/refund?payment=a", 50, "404 unknown_charge"},
		{"2", "/charge?payment=a", 50, "200 accepted"},
		{"2", "/charge?payment=a", 50, "200 accepted"},
		{"2", "/charge?payment=a", 51, "422 key_reused"},
		{"2", "/refund?payment=a", 50, "422 key_reused"},
		{"1", "/refund?payment=a", 50, "404 unknown_charge"}, // the first answer, although the charge exists now
		{"3", "/charge?payment=a", 50, "200 accepted"},
		{"4", "/charge?payment=b", 0, "402 refused"},
		{"", "/charge?payment=c", 50, "400 invalid_request"},
		{"5", "/charge?payment=d", 50, "200 accepted"},
		{"6", "/refund?payment=d", 50, "200 accepted"},
		{"7", "/refund?payment=d", 50, "402 refused"},
	} {
		request := httptest.NewRequest(http.MethodPost, c.path, strings.NewReader(fmt.Sprintf(`{"card": "prompt", "cents": %d}`, c.cents)))
		request.Header.Set("Idempotency-Key", c.key)
		response := httptest.NewRecorder()
		s.Services[service.Provider].Mux.ServeHTTP(response, request)
		var answer struct{ Code string }
		s.Must(json.Unmarshal(response.Body.Bytes(), &answer))
		if got := fmt.Sprint(response.Code, " ", answer.Code); got != c.want {
			t.Errorf("request %d: got %s, want %s", i+1, got, c.want)
		}
	}
	wantCharged(s, 100)
}

func wantCharged(s *shoptest.Shop, cents int) {
	s.Want(service.Provider, `SELECT coalesce(sum(cents), 0)::int FROM charges WHERE state = 'approved'`, cents)
}

// withdrawnTopUp returns the two requests of a top-up that is compensated. The provider has got neither.
func withdrawnTopUp(t *testing.T) (s *shoptest.Shop, charge, void event.Message) {
	s = startTopUp(t, provider.Silent)
	s.Advance("topup.request.do")
	charge = s.Sent(message.ChargeCard)[0]
	s.Settle()
	s.TimeOut()
	s.Advance("topup.await.undo", "topup.reply", "topup.request.undo", "topup.reply")
	s.Want(service.Order, `SELECT state FROM top_ups`, "compensated")
	return s, charge, s.Sent(message.VoidCharge)[0]
}

func TestTheVoidOvertakesTheCharge(t *testing.T) {
	s, charge, void := withdrawnTopUp(t)
	s.Deliver(void, charge)
	wantCharged(s, 0)
	s.WantEnd(0)
}

func TestTheVoidAndTheChargeArriveTogether(t *testing.T) {
	s, charge, void := withdrawnTopUp(t)
	s.Race(void, charge, void, charge)
	wantCharged(s, 0)
}

func TestTheProviderHasForgottenItsKeys(t *testing.T) {
	s, charge, void := withdrawnTopUp(t)
	for _, request := range []event.Message{charge, void, charge, void} {
		s.Deliver(request)
		s.Exec(service.Provider, `DELETE FROM requests`)
	}
	s.Want(service.Provider, `SELECT string_agg(state, ' ') FROM charges`, "void")
}

func TestAReplayChargesNobody(t *testing.T) {
	for _, header := range []string{subscribe.HeaderGroup, "walferry-replay-id"} {
		t.Run(header, func(t *testing.T) {
			s, charge, void := withdrawnTopUp(t)
			charge.Headers[header] = service.Payment
			void.Headers[header] = service.Payment
			wantDeadLetter(t, s, void)
			s.Deliver(charge)
			s.Want(service.Provider, `SELECT count(*) FROM requests`, 0)
		})
	}
}

func wantDeadLetter(t *testing.T, s *shoptest.Shop, request event.Message) {
	t.Helper()
	err := s.Services[service.Payment].Handle(t.Context(), request)
	if !subscribe.IsPermanent(err) || subscribe.IsUnavailable(err) {
		t.Errorf("%s: got %v, want an error that makes a dead letter", request.Headers["type"], err)
	}
}

// The provider would keep its answer that the charge is unknown, and repeat it to the refund itself.
func TestAReplayBeforeTheOriginalsPreventsNoRefund(t *testing.T) {
	s, charge, void := withdrawnTopUp(t)
	replayed := void
	replayed.Headers = maps.Clone(void.Headers)
	replayed.Headers["walferry-replay-id"] = "1"
	wantDeadLetter(t, s, replayed)
	s.Deliver(charge, void)
	wantCharged(s, 0)
}

// The provider takes the money, its answer is lost, and it stays away until it has forgotten the key.
func TestAChargeIsNotRepeatedAfterItsKeyHasExpired(t *testing.T) {
	s, charge, void := withdrawnTopUp(t)
	s.Deliver(charge)
	s.Exec(service.Payment, `UPDATE payments SET state = 'sent', charge_unanswered_since = now() - interval '1 day'`)
	s.Exec(service.Provider, `DELETE FROM requests`)
	wantDeadLetter(t, s, charge)
	wantDeadLetter(t, s, void)
	wantCharged(s, topUpCents)

	s.Exec(service.Payment, `UPDATE payments SET state = 'paid', charge_unanswered_since = NULL`) // as the error says
	charge.Headers[subscribe.HeaderGroup] = service.Payment
	void.Headers[subscribe.HeaderGroup] = service.Payment
	s.Deliver(charge, void)
	s.Want(service.Provider, `SELECT string_agg(state, ' ') FROM charges`, "void")
}

func passADay(s *shoptest.Shop) {
	s.Exec(service.Payment, `UPDATE payments SET charge_unanswered_since = charge_unanswered_since - interval '1 day',
		refund_unanswered_since = refund_unanswered_since - interval '1 day'`)
	s.Exec(service.Provider, `DELETE FROM requests`)
}

func wantWait(t *testing.T, s *shoptest.Shop, request event.Message) {
	t.Helper()
	if err := s.Services[service.Payment].Handle(t.Context(), request); !subscribe.IsUnavailable(err) {
		t.Fatalf("%s: got %v, want an error that costs no attempt", request.Headers["type"], err)
	}
}

func TestARefundIsNotRepeatedAfterItsKeyHasExpired(t *testing.T) {
	for _, state := range []string{"paid", "refunded"} { // at the provider, after the request without an answer
		t.Run(state, func(t *testing.T) {
			s, charge, void := withdrawnTopUp(t)
			s.Deliver(charge)
			s.Hook(service.Provider, shoptest.Hooks{Commit: func(commit func() error) error {
				if state == "refunded" {
					return errors.Join(commit(), errors.New("the answer is lost"))
				}
				return failCommit(commit)
			}})
			wantWait(t, s, void)
			s.Restart(service.Provider)
			passADay(s)
			wantDeadLetter(t, s, void)
			s.Want(service.Provider, `SELECT count(*) FROM requests`, 0)

			s.Exec(service.Payment, `UPDATE payments SET state = $1, refund_unanswered_since = NULL`, state) // as the error says
			void.Headers[subscribe.HeaderGroup] = service.Payment
			s.Deliver(void)
			wantCharged(s, 0)
		})
	}
}

func TestARefundWaitsForDaysUntilItsChargeIsSettled(t *testing.T) {
	s, charge, void := withdrawnTopUp(t)
	s.Deliver(charge)
	s.Exec(service.Provider, `UPDATE charges SET settled_at = 'infinity'`)
	for range 2 {
		passADay(s)
		wantWait(t, s, void)
	}
	s.Exec(service.Provider, `UPDATE charges SET settled_at = now()`)
	s.Deliver(void)
	wantCharged(s, 0)
}

func TestAReplayRefunds(t *testing.T) {
	s, charge, void := withdrawnTopUp(t)
	s.Deliver(charge)
	wantCharged(s, topUpCents)
	void.Headers[subscribe.HeaderGroup] = service.Payment
	s.Deliver(void)
	wantCharged(s, 0)
}

func TestARefundThatIsNotAcceptedIsLeftToAPerson(t *testing.T) {
	for name, change := range map[string]string{
		"disputed":      `UPDATE charges SET state = 'disputed'`,
		"not yet known": `DELETE FROM charges`,
	} {
		t.Run(name, func(t *testing.T) {
			s, charge, void := withdrawnTopUp(t)
			s.Deliver(charge)
			s.Exec(service.Provider, change)
			wantDeadLetter(t, s, void)
		})
	}
}

func TestARefusedChargeNeedsNoRefund(t *testing.T) {
	s, charge, void := withdrawnTopUp(t)
	charge.Value = []byte(`{"cents": 0}`)
	void.Value = charge.Value
	s.Deliver(charge, void)
	s.Want(service.Provider, `SELECT string_agg(code, ' ') FROM requests`, "refused")
}

// A gateway passes each request on to the provider, but replaces its answer.
func TestOnlyADefiniteAnswerEndsARequest(t *testing.T) {
	s, charge, void := withdrawnTopUp(t)
	direct := s.Config.Addrs[service.Provider]
	for _, request := range []event.Message{charge, void} {
		for _, status := range []int{0, 200, 401, 404, 409, 429, 500, 503} { // 0: the connection breaks
			gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				s.Services[service.Provider].Mux.ServeHTTP(httptest.NewRecorder(), r)
				if status == 0 {
					panic(http.ErrAbortHandler)
				}
				http.Error(w, `{"code": "gateway"}`, status)
			}))
			s.Config.Addrs[service.Provider] = gateway.Listener.Addr().String()
			err := s.Services[service.Payment].Handle(t.Context(), request)
			gateway.Close()
			if !subscribe.IsUnavailable(err) || strings.Contains(err.Error(), "payment=") {
				t.Errorf("%s with the status %d: got %v, want an error that costs no attempt, without the ID", request.Headers["type"], status, err)
			}
		}
		s.Config.Addrs[service.Provider] = direct
		s.Deliver(request)
	}
	s.Want(service.Provider, `SELECT string_agg(state, ' ') FROM charges`, "void")
}

// The consumers give a message up after a few seconds. The harness replays the dead letters, and then compares each top-up with its charges.
func TestTheProviderIsAway(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "--walferry=../../../bin/walferry",
		"--style=orchestration", "--orders=40", "--deadline=2s", "--seed=1", "--provider-outage="+providerOutage.String())
	cmd.Env = append(os.Environ(), "SHOP_MAIN=1", "GORACE=halt_on_error=1")
	got, err := cmd.CombinedOutput()
	t.Logf("%s", got)
	for _, want := range []string{`the provider is back`, ` \d+ dead letters are replayed`, `card prompt: compensated`, ` 0 inconsistent\n$`} {
		if err != nil || !regexp.MustCompile(want).Match(got) {
			t.Fatalf("got the error %v and the output above, want %q", err, want)
		}
	}
}
