package choreography

import (
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/payment"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/saga"
)

// Payment takes the money when the stock is taken, and refunds it if the order is aborted.
// These events have different topics, so the refund may come first. The barrier row then declines the payment.
func Payment(s *service.Service) (err error) {
	s.On(message.StockTaken, service.Reply(service.Do(message.PaymentTaken, message.PaymentDeclined)))
	s.On(message.OrderAborted, service.Reply(service.Undo(message.PaymentRefunded)))
	s.Barrier, err = saga.NewBarrier(s.Sagas, payment.Take())
	return err
}
