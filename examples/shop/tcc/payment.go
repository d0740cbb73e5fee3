package tcc

import (
	"github.com/walferry/walferry/examples/shop/payment"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/saga"
)

// Payment holds money for a limited time. If the stock is rejected, the customer's balance never changes.
func Payment(s *service.Service) (err error) {
	s.Barrier, err = saga.Serve(s.Sagas, payment.Hold(s))
	return err
}
