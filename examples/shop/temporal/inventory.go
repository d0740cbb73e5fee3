package main

import (
	"context"

	"github.com/walferry/walferry/examples/shop/inventory"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/saga"
)

// Inventory serves the steps that the activities below call. The service itself does not use Temporal.
func Inventory(s *service.Service) (err error) {
	serveStep(s, "/take", service.Do(message.StockTaken, message.StockRejected))
	serveStep(s, "/release", service.Undo(message.StockReleased))
	s.Barrier, err = saga.NewBarrier(s.Sagas, inventory.Take(s))
	return err
}

// TakeStock returns StockTaken or StockRejected.
func (a *Activities) TakeStock(ctx context.Context, o message.Order) (string, error) {
	return a.s.Call(ctx, service.Inventory, "/take", o)
}

// ReleaseStock compensates TakeStock.
func (a *Activities) ReleaseStock(ctx context.Context, o message.Order) (string, error) {
	return a.s.Call(ctx, service.Inventory, "/release", o)
}
