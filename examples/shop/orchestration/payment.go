package orchestration

import (
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/payment"
	"github.com/walferry/walferry/examples/shop/service"
)

// Payment answers commands. It does not know which step comes next.
func Payment(s *service.Service) {
	s.On(message.TakePayment, service.Reply(payment.Take))     // PaymentTaken or PaymentDeclined
	s.On(message.RefundPayment, service.Reply(payment.Refund)) // PaymentRefunded
}
