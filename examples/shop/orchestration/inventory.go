package orchestration

import (
	"github.com/walferry/walferry/examples/shop/inventory"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
)

// Inventory answers commands. It does not know which step comes next.
func Inventory(s *service.Service) {
	s.On(message.TakeStock, service.Reply(inventory.Take))       // StockTaken or StockRejected
	s.On(message.ReleaseStock, service.Reply(inventory.Release)) // StockReleased
}
