package test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/examples/shop/internal/shoptest"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/provider"
	"github.com/walferry/walferry/examples/shop/service"
)

const topUpCents = 50

func startTopUp(t *testing.T, card string) *shoptest.Shop {
	s := newShop(t, "orchestration")
	s.Must(s.Post("/topups", message.TopUp{ID: "t", User: "ann", Card: card, Cents: topUpCents}))
	return s
}

// postAnswers lets the provider post the answers that are due, and the shop react.
func postAnswers(s *shoptest.Shop) {
	s.Job(service.Provider, "answer")
	s.Tick(service.Payment)
	s.Settle()
}

func postAllAnswers(s *shoptest.Shop) {
	s.Exec(service.Provider, `UPDATE answers SET due_at = now()`)
	postAnswers(s)
}

func wantTopUp(s *shoptest.Shop, state, charge string, credited int) {
	s.Want(service.Order, `SELECT state FROM top_ups`, state)
	s.Want(service.Provider, `SELECT state FROM charges`, charge)
	s.Want(service.Payment, `SELECT balance FROM accounts`, shoptest.Credit+credited)
	s.Want(service.Order, `SELECT count(*) FROM saga_instances WHERE state = 'stuck'`, 0)
}

func TestTheProviderAnswersSlowly(t *testing.T) {
	s := startTopUp(t, provider.Slow)
	s.Settle()
	postAnswers(s)
	s.Place(shoptest.Order("o"))
	s.Settle()
	s.Want(service.Order, `SELECT state FROM orders`, "confirmed")
	s.WantProblems("t is still running")
	postAllAnswers(s)
	wantTopUp(s, "completed", "approved", topUpCents-shoptest.Order("o").Cents)
	s.WantEnd(1)
}

func TestTheProviderAnswersBeforeTheStepWaits(t *testing.T) {
	s := startTopUp(t, provider.Prompt)
	s.Advance("topup.request.do", message.ChargeCard)
	postAnswers(s)
	wantTopUp(s, "completed", "approved", topUpCents)
	s.WantEnd(0)
}

func TestTheProviderAnswersTwice(t *testing.T) {
	s := startTopUp(t, provider.Twice)
	s.Advance("topup.request.do")
	request := s.Sent(message.ChargeCard)[0]
	s.Deliver(request, request)
	s.Settle()
	postAnswers(s)
	s.Want(service.Provider, `SELECT count(*) FROM answers`, 1)
	postAllAnswers(s)
	s.Want(service.Provider, `SELECT count(*) FROM answers`, 0)
	wantTopUp(s, "completed", "approved", topUpCents)
	s.WantEnd(0)
}

func TestTheProviderDeclines(t *testing.T) {
	s := startTopUp(t, provider.Declined)
	s.Settle()
	postAnswers(s)
	wantTopUp(s, "compensated", "declined", 0)
	s.Want(service.Provider, `SELECT count(*) FROM requests`, 1)
	s.Want(service.Order, `SELECT reason FROM top_ups`, "await rejected: payment declined")
	s.WantEnd(0)
}

func TestTheRefundOvertakesTheDecline(t *testing.T) {
	s := startTopUp(t, provider.Declined)
	s.Settle()
	s.TimeOut()
	s.WantEnd(0)
	s.Want(service.Payment, `SELECT state FROM payments`, "declined")
}

func TestADeclineThatIsNotFinalIsCancelled(t *testing.T) {
	s := startTopUp(t, provider.Retried)
	s.Settle()
	postAnswers(s)
	wantTopUp(s, "compensated", "void", 0)
	postAllAnswers(s)
	s.Want(service.Payment, `SELECT state FROM payments`, "refunded")
	s.WantEnd(0)
}

func TestARefusedChargeWakesItsSaga(t *testing.T) {
	s := startTopUp(t, provider.Invalid)
	s.Advance("topup.request.do", "topup.reply", "topup.await.do", message.ChargeCard)
	postAnswers(s)
	s.Want(service.Order, `SELECT state || ': ' || reason FROM top_ups`, "compensated: await rejected: payment refused")
	s.Want(service.Provider, `SELECT count(*) FROM requests`, 1)
	s.WantEnd(0)
}

func TestAnAnswerMovesNoPaymentBack(t *testing.T) {
	s := newShop(t, "orchestration")
	for answers, want := range map[string]string{
		"failed failed":          "failed",
		"failed paid failed":     "paid",
		"failed declined failed": "declined",
		"paid paid declined":     "paid",
	} {
		for state := range strings.FieldsSeq(answers) {
			answer := message.CardAnswer{ID: answers, Approved: state == "paid", Final: state != "failed"}
			_, err := s.Services[service.Provider].Call(t.Context(), service.Payment, "/card-answers", answer)
			s.Must(err)
		}
		s.Want(service.Payment, `DELETE FROM payments RETURNING state`, want)
	}
}

func TestTheProviderAnswersTooLateOrNever(t *testing.T) {
	for _, card := range []string{provider.Late, provider.Silent} {
		t.Run(card, func(t *testing.T) {
			s := startTopUp(t, card)
			s.Settle()
			postAnswers(s)
			wantTopUp(s, "running", "approved", 0)
			s.TimeOut()
			s.Settle()
			postAllAnswers(s)
			s.Want(service.Payment, `SELECT state FROM payments`, "refunded")
			wantTopUp(s, "compensated", "void", 0)
			s.WantEnd(0)
		})
	}
}

func TestWithoutVoid(t *testing.T) {
	withAndWithout(t, "orchestration", "t is compensated, but 50 cents are charged and 0 credited", func(s *shoptest.Shop, removed bool) {
		if removed {
			delete(s.Services[service.Payment].Handlers, message.VoidCharge)
		}
		s.Must(s.Post("/topups", message.TopUp{ID: "t", User: "ann", Card: provider.Silent, Cents: topUpCents}))
		s.Settle()
		s.TimeOut()
	})
}

func TestAnAnswerWithoutAnID(t *testing.T) {
	s := newShop(t, "orchestration")
	_, err := s.Services[service.Provider].Call(t.Context(), service.Payment, "/card-answers", message.CardAnswer{Approved: true})
	if !strings.Contains(fmt.Sprint(err), "400 Bad Request") {
		t.Errorf("got %v, want status 400", err)
	}
}
