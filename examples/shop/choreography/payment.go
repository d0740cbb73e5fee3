package choreography

import (
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/payment"
	"github.com/walferry/walferry/examples/shop/service"
)

// Payment takes the money when the stock is taken, and refunds it if the order is aborted.
// These events have different topics, so the refund may come first. The barrier row then declines the payment.
func Payment(s *service.Service) {
	s.On(message.StockTaken, service.Reply(payment.Take))     // PaymentTaken or PaymentDeclined
	s.On(message.OrderAborted, service.Reply(payment.Refund)) // PaymentRefunded
}
