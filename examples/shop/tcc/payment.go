package tcc

import (
	"github.com/walferry/walferry/examples/shop/barrier"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/payment"
	"github.com/walferry/walferry/examples/shop/service"
)

// Payment holds money for a limited time. If the stock is rejected, the customer's balance never changes.
func Payment(s *service.Service) {
	s.On(message.HoldPayment, service.Reply(payment.Hold))       // try: PaymentHeld or PaymentDeclined
	s.On(message.ConfirmPayment, service.Reply(payment.Confirm)) // confirm: PaymentTaken or PaymentExpired
	s.On(message.RefundPayment, service.Reply(payment.Refund))   // cancel: PaymentRefunded
	s.Jobs["expiry"] = barrier.Expiry(s, payment.Refund, message.PaymentExpired)
}
