// Package shop assembles the services of a shop that stays consistent. README.md says where to start reading.
package shop

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/walferry/walferry/examples/shop/carrier"
	"github.com/walferry/walferry/examples/shop/choreography"
	"github.com/walferry/walferry/examples/shop/inventory"
	"github.com/walferry/walferry/examples/shop/orchestration"
	"github.com/walferry/walferry/examples/shop/order"
	"github.com/walferry/walferry/examples/shop/payment"
	"github.com/walferry/walferry/examples/shop/provider"
	"github.com/walferry/walferry/examples/shop/reconcile"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/examples/shop/tcc"
	"github.com/walferry/walferry/examples/shop/topup"
	"github.com/walferry/walferry/inbox"
)

// Style is one way to coordinate a purchase. It has a part in each service.
type Style struct {
	Name                      string
	Order, Payment, Inventory func(*service.Service) error
}

// Styles returns the styles of this module. The module in the folder temporal adds the fourth.
func Styles() []Style {
	return []Style{
		{"choreography", choreography.Order, choreography.Payment, choreography.Inventory},
		{"orchestration", orchestration.Order, orchestration.Payment, orchestration.Inventory},
		{"tcc", tcc.Order, tcc.Payment, tcc.Inventory},
	}
}

// Names returns the names of all services.
func Names() []string {
	return []string{service.Order, service.Payment, service.Inventory, service.Carrier, service.Provider}
}

// New returns a service, and the SQL that creates its tables. It does not connect to anything.
func New(name string, style Style, cfg service.Config, db inbox.Beginner) (s *service.Service, schema string, err error) {
	if s, err = service.New(name, cfg, db); err != nil {
		return nil, "", err
	}
	switch name {
	case service.Order:
		order.Setup(s)
		reconcile.Setup(s)
		return s, order.Schema + topup.OrderSchema + messaging(s), errors.Join(topup.Order(s), style.Order(s))
	case service.Payment:
		payment.Setup(s)
		return s, payment.Schema + topup.PaymentSchema + messaging(s), errors.Join(topup.Payment(s), style.Payment(s))
	case service.Inventory:
		inventory.Setup(s)
		return s, inventory.Schema + messaging(s), style.Inventory(s)
	case service.Carrier:
		carrier.Setup(s)
		return s, carrier.Schema, nil
	case service.Provider:
		provider.Setup(s)
		return s, provider.Schema, nil
	}
	return nil, "", fmt.Errorf("there is no service %q: choose one of %v", name, Names())
}

// messaging returns the tables for messages. The outbox keeps its rows, and a repair can publish any of them again. So
// the shop never deletes an ID from the inbox.
func messaging(s *service.Service) string {
	return s.Outbox.Schema() + ";" + inbox.Inbox{}.Schema() + ";" + s.Sagas.Schema()
}

// Serve runs one service until ctx ends.
func Serve(ctx context.Context, name string, style Style, cfg service.Config) error {
	pool, err := pgxpool.New(ctx, cfg.DSNs[name])
	if err != nil {
		return fmt.Errorf("open the database of %s: %w", name, err)
	}
	defer pool.Close()
	s, _, err := New(name, style, cfg, pool)
	if err != nil {
		return err
	}
	if !service.IsOtherCompany(name) {
		if err := s.Sagas.Check(ctx); err != nil {
			return err
		}
		if err := s.Outbox.Check(ctx, pool); err != nil { // the events wait in the outbox until walferry is repaired
			slog.Warn("nobody reads the outbox", "error", err)
		}
	}
	return s.Run(ctx)
}
