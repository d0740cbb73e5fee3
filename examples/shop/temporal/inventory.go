package main

import (
	"context"

	"github.com/walferry/walferry/examples/shop/inventory"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
)

// Inventory serves the steps that the activities below call. The service itself does not use Temporal.
func Inventory(s *service.Service) {
	serveStep(s, "/take", inventory.Take)
	serveStep(s, "/release", inventory.Release)
}

// TakeStock returns StockTaken or StockRejected.
func (a *Activities) TakeStock(ctx context.Context, o message.Order) (string, error) {
	return a.s.Call(ctx, service.Inventory, "/take", o)
}

// ReleaseStock compensates TakeStock.
func (a *Activities) ReleaseStock(ctx context.Context, o message.Order) (string, error) {
	return a.s.Call(ctx, service.Inventory, "/release", o)
}
