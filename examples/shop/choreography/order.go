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
func Order(s *service.Service) error {
	order.Accept(s, order.Announce)
	order.On(s, succeeded, message.PaymentTaken, message.StockReleased, message.PaymentRefunded)
	order.On(s, failed, message.StockRejected, message.PaymentDeclined, message.OrderTimedOut, message.CancelRequested)
	return nil
}

func succeeded(saga *order.Saga, event message.Type) {
	switch {
	case saga.In(order.Pending) && event == message.PaymentTaken:
		saga.Enter(order.Confirmed)
	case saga.Receive(event):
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
