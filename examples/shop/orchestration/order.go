// Package orchestration lets the order service coordinate. It sends commands, and stores its state after each reply:
//
//	pending → reserved → confirmed
//	a failure → cancelling → cancelled
package orchestration

import (
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/order"
	"github.com/walferry/walferry/examples/shop/service"
)

// Order is the orchestrator. order.Update stores each decision with a version check.
func Order(s *service.Service) {
	order.Accept(s, func(saga *order.Saga) {
		saga.Enter(order.Pending, message.StockTaken)
		saga.Send(message.TakeStock)
	})
	order.On(s, succeeded, message.StockTaken, message.PaymentTaken, message.StockReleased, message.PaymentRefunded)
	order.On(s, failed, message.StockRejected, message.PaymentDeclined, message.OrderTimedOut, message.CancelRequested)
}

func succeeded(saga *order.Saga, reply message.Type) {
	if !saga.Receive(reply) {
		return
	}
	switch saga.State {
	case order.Pending:
		saga.Enter(order.Reserved, message.PaymentTaken)
		saga.Send(message.TakePayment)
	case order.Reserved:
		saga.Enter(order.Confirmed)
	case order.Cancelling, order.Stuck:
		saga.Enter(order.Cancelled)
	}
}

func failed(saga *order.Saga, event message.Type) {
	if saga.In(order.Pending, order.Reserved) {
		saga.Abort(event)
	}
	if saga.In(order.Cancelling, order.Stuck) { // each timeout repeats the commands
		saga.Send(message.ReleaseStock, message.RefundPayment)
	}
}
