package choreography

import (
	"github.com/walferry/walferry/examples/shop/inventory"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/saga"
)

// Inventory takes the stock for each new order, and releases it if the order is aborted.
func Inventory(s *service.Service) (err error) {
	s.On(message.OrderPlaced, service.Reply(service.Do(message.StockTaken, message.StockRejected)))
	s.On(message.OrderAborted, service.Reply(service.Undo(message.StockReleased)))
	s.Barrier, err = saga.NewBarrier(s.Sagas, inventory.Take(s))
	return err
}
