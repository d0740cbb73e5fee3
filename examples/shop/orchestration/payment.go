package orchestration

import (
	"github.com/walferry/walferry/examples/shop/payment"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/saga"
)

// Payment answers commands. It does not know which step comes next.
func Payment(s *service.Service) (err error) {
	s.Barrier, err = saga.Serve(s.Sagas, payment.Take())
	return err
}
