// Package tcc is try, confirm, cancel. Stock and money are first held, and are taken only if both holds succeed:
//
//	pending → confirming → confirmed
//	a failure → cancelling → cancelled
package tcc

import (
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/order"
	"github.com/walferry/walferry/examples/shop/service"
)

// Order is the coordinator. It asks both services at the same time.
func Order(s *service.Service) {
	order.Accept(s, func(saga *order.Saga) {
		saga.Enter(order.Pending, message.StockHeld, message.PaymentHeld)
		saga.Send(message.HoldStock, message.HoldPayment)
	})
	order.On(s, succeeded, message.StockHeld, message.PaymentHeld, message.StockTaken, message.PaymentTaken,
		message.StockReleased, message.PaymentRefunded)
	order.On(s, failed, message.StockRejected, message.PaymentDeclined, message.StockExpired, message.PaymentExpired,
		message.OrderTimedOut, message.CancelRequested)
}

func succeeded(saga *order.Saga, reply message.Type) {
	if !saga.Receive(reply) {
		return
	}
	switch saga.State {
	case order.Pending:
		saga.Enter(order.Confirming, message.StockTaken, message.PaymentTaken)
		saga.Send(message.ConfirmStock, message.ConfirmPayment)
	case order.Confirming:
		saga.Enter(order.Confirmed)
	case order.Cancelling, order.Stuck:
		saga.Enter(order.Cancelled)
	}
}

func failed(saga *order.Saga, event message.Type) {
	// Only an expired hold reverses the decision to confirm. The other service may have confirmed by then, so its cancel undoes that too.
	expired := event == message.StockExpired || event == message.PaymentExpired
	if saga.In(order.Pending) || saga.In(order.Confirming) && expired {
		saga.Abort(event)
	}
	switch saga.State { // each timeout repeats the commands
	case order.Confirming:
		saga.Send(message.ConfirmStock, message.ConfirmPayment)
	case order.Cancelling, order.Stuck:
		saga.Send(message.ReleaseStock, message.RefundPayment)
	}
}
