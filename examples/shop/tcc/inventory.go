package tcc

import (
	"github.com/walferry/walferry/examples/shop/barrier"
	"github.com/walferry/walferry/examples/shop/inventory"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
)

// Inventory holds stock for a limited time. If the coordinator is down, the stock becomes available again without it.
func Inventory(s *service.Service) {
	s.On(message.HoldStock, service.Reply(inventory.Hold))       // try: StockHeld or StockRejected
	s.On(message.ConfirmStock, service.Reply(inventory.Confirm)) // confirm: StockTaken or StockExpired
	s.On(message.ReleaseStock, service.Reply(inventory.Release)) // cancel: StockReleased
	s.Jobs["expiry"] = barrier.Expiry(s, inventory.Release, message.StockExpired)
}
