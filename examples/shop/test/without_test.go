package test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/examples/shop/internal/shoptest"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
)

// withAndWithout runs a scenario twice. With the safeguard, the shop must end consistent. Without it, the shop must have the problems.
func withAndWithout(t *testing.T, style, problems string, scenario func(s *shoptest.Shop, removed bool)) {
	for name, want := range map[string]string{"with": "", "without": problems} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t, style)
			scenario(s, name == "without")
			s.Settle()
			s.WantProblems(want)
		})
	}
}

func TestWithoutOutbox(t *testing.T) {
	const orphan = "o does not exist, but has stock or money"
	withAndWithout(t, "choreography", orphan, func(s *shoptest.Shop, removed bool) {
		s.Hook(service.Order, shoptest.Hooks{Commit: failCommit, Exec: func(sql string, args []any) (string, []any) {
			if removed && strings.Contains(sql, "outbox") { // the message leaves outside of the transaction
				s.Exec(service.Order, sql, args...)
				return "SELECT", nil
			}
			return sql, args
		}})
		if s.Post("/orders", shoptest.Order("o")) == nil {
			t.Error("got no error, want a failed COMMIT")
		}
		s.Deliver(s.Sent()...)
		s.Sent() // a reply would wait forever for its order
	})
}

func TestWithoutInbox(t *testing.T) {
	withAndWithout(t, "choreography", "bob has 200 with 0 held, but should have 100 with 0 held", func(s *shoptest.Shop, removed bool) {
		if removed { // each message counts as new
			s.Rewrite(service.Payment, "ON CONFLICT (consumer, id) DO NOTHING", "ON CONFLICT (consumer, id) DO UPDATE SET id = excluded.id")
		}
		s.Must(s.Post("/users", message.User{ID: "bob", CreditCents: 100}))
		s.Deliver(slices.Repeat(s.Sent(), 2)...)
	})
}

func TestWithoutCompensation(t *testing.T) {
	withAndWithout(t, "choreography", "o is still cancelling", func(s *shoptest.Shop, removed bool) {
		stock := shoptest.Stock
		if removed {
			delete(s.Services[service.Inventory].Handlers, message.OrderAborted)
			stock--
		}
		s.Place(message.Order{ID: "o", User: "ann", Item: "book", Quantity: 1, Cents: shoptest.Credit + 1})
		s.Settle()
		s.Want(service.Inventory, `SELECT on_hand FROM items`, stock)
	})
}

func TestWithoutTimeout(t *testing.T) {
	withAndWithout(t, "orchestration", "o is still pending", func(s *shoptest.Shop, removed bool) {
		s.Place(shoptest.Order("o"))
		s.Advance(doStock, reply)
		s.Sent(doPayment) // never delivered
		if !removed {
			s.TimeOut()
		}
	})
}

func TestWithoutExpiry(t *testing.T) {
	for _, c := range []struct {
		deadline time.Duration
		held     int
	}{{time.Millisecond, 0}, {1000 * time.Hour, 1}} {
		s := newShop(t, "tcc")
		s.Config.Deadline = c.deadline
		s.Restart(service.Inventory)
		s.Place(shoptest.Order("o"))
		s.Advance(doStock) // the coordinator gets no reply, and its timeouts do not run
		s.Await(service.Inventory, `SELECT due_at NOT BETWEEN now() AND now() + interval '1 hour' FROM saga_barriers`, true)
		s.Tick(service.Inventory)
		s.Want(service.Inventory, `SELECT held FROM items`, c.held)
	}
}

func TestWithoutBarrier(t *testing.T) {
	withAndWithout(t, "orchestration", "o is cancelled, but keeps its payment", func(s *shoptest.Shop, removed bool) {
		s.Place(shoptest.Order("o"))
		s.Advance(doStock, reply)
		late := s.Sent(doPayment)
		s.TimeOut()
		s.Settle()
		if removed {
			s.Exec(service.Payment, `DELETE FROM saga_barriers`)
		}
		s.Deliver(late...)
	})
}

func TestWithoutVersionCheck(t *testing.T) {
	const problems = "o is confirmed, but its stock is undone; o is confirmed, but its payment is undone"
	withAndWithout(t, "choreography", problems, func(s *shoptest.Shop, removed bool) {
		s.Place(shoptest.Order("o"))
		s.Advance(message.OrderPlaced, message.StockTaken)
		s.TimeOut()
		interrupted := false
		s.Hook(service.Order, shoptest.Hooks{Exec: func(sql string, args []any) (string, []any) {
			if strings.HasPrefix(sql, "UPDATE orders") && !interrupted { // between the SELECT and the UPDATE for PaymentTaken
				interrupted = true
				s.Advance(message.OrderTimedOut)
			}
			if removed {
				sql = strings.ReplaceAll(sql, "version = $2", "$2 > 0")
			}
			return sql, args
		}})
		s.Advance(message.PaymentTaken)
	})
}

func TestWithoutConditionalUpdate(t *testing.T) {
	withAndWithout(t, "choreography", "book is negative: -1 available", func(s *shoptest.Shop, removed bool) {
		if removed {
			s.Rewrite(service.Inventory, "AND on_hand - held >= $2", "")
		}
		s.Exec(service.Inventory, `UPDATE items SET supplied = 1, on_hand = 1`)
		s.Place(shoptest.Order("a"), shoptest.Order("b"))
		s.Race(s.Sent()...)
	})
}

func TestWithoutSemanticLock(t *testing.T) {
	withAndWithout(t, "tcc", "ann is negative: -1000 available", func(s *shoptest.Shop, removed bool) {
		if removed {
			s.Rewrite(service.Payment, "balance - held >=", "balance >=")
		}
		for _, id := range []string{"a", "b"} {
			s.Place(message.Order{ID: id, User: "ann", Item: "book", Quantity: 1, Cents: shoptest.Credit})
		}
	})
}

func TestWithoutReconciliation(t *testing.T) {
	withAndWithout(t, "choreography", "o is confirmed, but has no payment", func(s *shoptest.Shop, removed bool) {
		s.Place(shoptest.Order("o"))
		s.Settle()
		s.Exec(service.Payment, `DELETE FROM saga_barriers; UPDATE accounts SET balance = 1000`) // as after the restore of an old backup
		s.Exec(service.Order, `UPDATE orders SET finished_at = now() - interval '1 day'`)
		if !removed {
			s.Job(service.Order, "reconcile")
		}
	})
}
