package main

import (
	"context"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/payment"
	"github.com/walferry/walferry/examples/shop/service"
)

// Payment serves the steps that the activities below call. The service itself does not use Temporal.
func Payment(s *service.Service) {
	serveStep(s, "/take", payment.Take)
	serveStep(s, "/refund", payment.Refund)
}

// TakePayment returns PaymentTaken or PaymentDeclined.
func (a *Activities) TakePayment(ctx context.Context, o message.Order) (string, error) {
	return a.s.Call(ctx, service.Payment, "/take", o)
}

// RefundPayment compensates TakePayment.
func (a *Activities) RefundPayment(ctx context.Context, o message.Order) (string, error) {
	return a.s.Call(ctx, service.Payment, "/refund", o)
}
