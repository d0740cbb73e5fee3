package orchestration

import (
	"github.com/walferry/walferry/examples/shop/inventory"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/saga"
)

// Inventory answers commands. It does not know which step comes next.
func Inventory(s *service.Service) (err error) {
	s.Barrier, err = saga.Serve(s.Sagas, inventory.Take(s))
	return err
}
