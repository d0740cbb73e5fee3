// Package choreography has no coordinator. Each service reacts to the events of the others:
//
//	OrderPlaced → StockTaken → PaymentTaken → OrderConfirmed
//	a failure → OrderAborted → StockReleased and PaymentRefunded → OrderCancelled
package choreography

import (
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/order"
	"github.com/walferry/walferry/examples/shop/service"
)

// Order announces orders, and records how they end. It sends no commands.
func Order(s *service.Service) {
	order.Accept(s, func(saga *order.Saga) {
		saga.Enter(order.Pending, message.PaymentTaken)
		saga.Send(message.OrderPlaced)
	})
	order.On(s, succeeded, message.PaymentTaken, message.StockReleased, message.PaymentRefunded)
	order.On(s, failed, message.StockRejected, message.PaymentDeclined, message.OrderTimedOut, message.CancelRequested)
}

func succeeded(saga *order.Saga, event message.Type) {
	if !saga.Receive(event) {
		return
	}
	switch saga.State {
	case order.Pending:
		saga.Enter(order.Confirmed)
	case order.Cancelling, order.Stuck:
		saga.Enter(order.Cancelled)
	}
}

func failed(saga *order.Saga, event message.Type) {
	if saga.In(order.Pending) {
		saga.Abort(event)
	}
	if saga.In(order.Cancelling, order.Stuck) { // each timeout repeats the event
		saga.Send(message.OrderAborted)
	}
}
