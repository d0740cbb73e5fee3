package choreography

import (
	"github.com/walferry/walferry/examples/shop/inventory"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
)

// Inventory takes the stock for each new order, and releases it if the order is aborted.
func Inventory(s *service.Service) {
	s.On(message.OrderPlaced, service.Reply(inventory.Take))     // StockTaken or StockRejected
	s.On(message.OrderAborted, service.Reply(inventory.Release)) // StockReleased
}
