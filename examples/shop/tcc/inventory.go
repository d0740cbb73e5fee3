package tcc

import (
	"github.com/walferry/walferry/examples/shop/inventory"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/saga"
)

// Inventory holds stock for a limited time. If the coordinator is down, the stock becomes available again without it.
func Inventory(s *service.Service) (err error) {
	s.Barrier, err = saga.Serve(s.Sagas, inventory.Hold(s))
	return err
}
