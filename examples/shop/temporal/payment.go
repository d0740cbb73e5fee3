package main

import (
	"context"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/payment"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/saga"
)

// Payment serves the steps that the activities below call. The service itself does not use Temporal.
func Payment(s *service.Service) (err error) {
	serveStep(s, "/take", service.Do(message.PaymentTaken, message.PaymentDeclined))
	serveStep(s, "/refund", service.Undo(message.PaymentRefunded))
	s.Barrier, err = saga.NewBarrier(s.Sagas, payment.Take())
	return err
}

// TakePayment returns PaymentTaken or PaymentDeclined.
func (a *Activities) TakePayment(ctx context.Context, o message.Order) (string, error) {
	return a.s.Call(ctx, service.Payment, "/take", o)
}

// RefundPayment compensates TakePayment.
func (a *Activities) RefundPayment(ctx context.Context, o message.Order) (string, error) {
	return a.s.Call(ctx, service.Payment, "/refund", o)
}
