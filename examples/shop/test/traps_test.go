package test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/examples/shop/internal/shoptest"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/outbox"
)

func TestCompensationBeforeItsAction(t *testing.T) {
	s := newShop(t, "tcc")
	for _, sequence := range []string{"ac", "ca", "acac", "caca"} {
		s.Place(express(sequence))
		actions := s.Sent(doStock)
		s.TimeOut()
		records := map[rune][]event.Message{'a': actions, 'c': s.Sent(undoStock)}
		for _, next := range sequence {
			s.Deliver(withNewIDs(records[next])...)
		}
		s.WantEnd(0)
	}
}

// withNewIDs returns copies that the inbox cannot recognize, like commands that were sent again.
func withNewIDs(records []event.Message) (copies []event.Message) {
	for _, r := range records {
		r.Headers = map[string]string{"id": outbox.NewID().String(), "type": r.Headers["type"]}
		copies = append(copies, r)
	}
	return copies
}

func TestBarrierKeyComesFromTheMessage(t *testing.T) {
	s := newShop(t, "orchestration")
	s.Place(shoptest.Order("o"))
	s.Advance(doStock, reply)
	command := s.Sent(doPayment)
	s.Deliver(command...)
	s.Restart(service.Payment)
	s.Deliver(withNewIDs(command)...)
	s.Want(service.Payment, `SELECT count(*) FROM outbox WHERE payload->>'result' = 'done'`, 2)
	s.Want(service.Payment, `SELECT balance FROM accounts`, shoptest.Credit-100)
	s.WantEnd(1)
}

func TestTwoRepliesAtOnce(t *testing.T) {
	s := newShop(t, "choreography")
	for n := range 100 {
		s.Place(shoptest.Order(fmt.Sprint(n)))
		s.TimeOut()
		s.Advance(message.OrderTimedOut, message.OrderAborted)
		s.Race(s.Sent(message.StockReleased, message.PaymentRefunded)...)
		s.Want(service.Order, `SELECT count(*) FROM outbox WHERE type = 'OrderCancelled'`, n+1)
	}
}

func TestIntentIsCommittedBeforeTheOutsideCall(t *testing.T) {
	s := newShop(t, "tcc")
	rollBack := func(r event.Message) {
		s.Hook(service.Inventory, shoptest.Hooks{Commit: failCommit})
		if s.Services[service.Inventory].Handle(t.Context(), r) == nil {
			t.Fatal("got no error, want a failed COMMIT")
		}
		s.Restart(service.Inventory)
	}
	const booked = `SELECT count(*) FROM couriers WHERE booked`
	s.Place(express("o"))
	try := s.Sent(doStock)[0]
	rollBack(try)
	s.Want(service.Carrier, booked, 0)
	s.Deliver(try)
	book := s.Sent(message.BookCourier)[0]
	rollBack(book) // the carrier has the booking, and the inventory service does not know it
	s.Want(service.Carrier, booked, 1)
	s.TimeOut()
	s.WantEnd(0)
	s.Deliver(book)
	s.Want(service.Carrier, booked, 0)
}

func TestEmptyCancelSucceeds(t *testing.T) {
	inEachStyle(t, func(_ *testing.T, s *shoptest.Shop) {
		s.Place(shoptest.Order("o"))
		s.Sent() // never delivered
		s.TimeOut()
		s.WantEnd(0)
	})
}

func TestParallelCancels(t *testing.T) {
	s := newShop(t, "tcc")
	for n := range 10 {
		s.Place(shoptest.Order(fmt.Sprint(n)))
		tries := s.Sent(doStock)
		if n%2 == 0 {
			s.Deliver(tries...)
		}
		s.TimeOut()
		s.Race(withNewIDs(slices.Concat(tries, slices.Repeat(s.Sent(undoStock), 6)))...)
		s.Settle()
	}
	s.WantEnd(0)
	if log := postgres.Log(); strings.Contains(log, "deadlock detected") { // the inbox would hide it by a retry
		t.Errorf("got a deadlock, want none:\n%s", log)
	}
}

// startOrderService starts the order service after the records have reached a broker.
func startOrderService(t *testing.T, s *shoptest.Shop, records []event.Message) {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, append(service.Topics(), service.DeadLetters)...))
	s.Must(err)
	t.Cleanup(cluster.Close)
	client, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...))
	s.Must(err)
	defer client.Close()
	for _, m := range records {
		headers := []kgo.RecordHeader{{Key: "id", Value: []byte(m.Headers["id"])}, {Key: "type", Value: []byte(m.Headers["type"])}}
		s.Must(client.ProduceSync(t.Context(), &kgo.Record{Topic: m.Topic, Key: m.Key, Value: m.Value, Headers: headers}).FirstErr())
	}
	s.Config.Sink, s.Config.Broker, s.Config.Addrs[service.Order] = service.Kafka, cluster.ListenAddrs()[0], "127.0.0.1:0"
	s.Restart(service.Order)
	s.Background(s.Services[service.Order].Run)
}

func TestReplyBeforeTheSagaExists(t *testing.T) {
	s := newShop(t, "orchestration")
	s.Place(shoptest.Order("unknown"), shoptest.Order("known"))
	s.Want(service.Order, `SELECT count(*) FROM saga_instances s JOIN outbox ON s.xmin = outbox.xmin`, 2) // written by the same transaction
	s.Advance(doStock)
	s.Exec(service.Order, `UPDATE saga_instances SET id = 'hidden' WHERE id = 'unknown'`)
	replies := s.Sent(reply)
	if s.Services[service.Order].Handle(t.Context(), replies[0]) == nil {
		t.Fatal("got no error for an unknown saga, want a retry")
	}
	startOrderService(t, s, replies)
	s.Await(service.Order, `SELECT type FROM outbox WHERE aggregateid = 'known'`, doPayment)
	s.Exec(service.Order, `UPDATE saga_instances SET id = 'unknown' WHERE id = 'hidden'`)
	s.Await(service.Order, `SELECT type FROM outbox WHERE aggregateid = 'unknown'`, doPayment)
	s.WantEnd(2)
}

// A deadline acts only when its timeout is handled. So before, at and after the deadline mean before, with and after that.
func TestSuccessAroundTheTimeout(t *testing.T) {
	for style, steps := range map[string][]message.Type{
		"choreography":  {message.OrderPlaced, message.StockTaken},
		"orchestration": {doStock, reply, doPayment},
		"tcc":           {doStock, reply, doPayment},
	} {
		t.Run(style, func(t *testing.T) {
			s := newShop(t, style)
			prepare := func(id string) (success event.Message, timeOut func()) {
				s.Place(shoptest.Order(id))
				s.Advance(steps...)
				success = s.Sent(message.PaymentTaken, reply)[0]
				if style != "choreography" {
					notices := s.LastNotices()
					return success, func() { s.Deliver(notices...) }
				}
				s.TimeOut()
				timeout := s.Sent(message.OrderTimedOut)
				return success, func() { s.Deliver(timeout...) }
			}
			success, timeOut := prepare("after")
			timeOut()
			s.Deliver(success)
			s.WantEnd(0)
			success, timeOut = prepare("before")
			s.Deliver(success)
			timeOut()
			s.WantEnd(1)
			for n := range 5 {
				success, timeOut := prepare(fmt.Sprint(n))
				var racing sync.WaitGroup
				racing.Go(func() { s.Deliver(success) })
				timeOut()
				racing.Wait()
				s.Settle()
			}
			s.WantProblems("")
		})
	}
}

func TestFailingSagasDoNotStarveTimers(t *testing.T) {
	s := newShop(t, "orchestration")
	const orders = 101 // more than a batch, and nobody answers them
	for n := range orders {
		s.Place(shoptest.Order(fmt.Sprint(n)))
	}
	s.TimeOut()
	s.Tick(service.Order)
	s.Want(service.Order, `SELECT count(*) FROM outbox WHERE type = 'purchase.stock.undo'`, orders)
	s.Want(service.Order, `SELECT count(*) FROM saga_instances WHERE state = 'compensating'`, orders)
}

func TestRepliesAreReadAfterARestart(t *testing.T) {
	s := newShop(t, "orchestration")
	s.Place(shoptest.Order("o"))
	s.Advance(doStock, reply, doPayment)
	startOrderService(t, s, s.Sent(reply))
	s.Await(service.Order, `SELECT state FROM orders`, "confirmed")
}

func TestCompensationNeverGivesUp(t *testing.T) {
	inEachStyle(t, func(t *testing.T, s *shoptest.Shop) {
		s.Place(shoptest.Order("o"))
		s.Deliver(s.Sent()...)
		for range 12 {
			s.Sent() // never delivered
			s.TimeOut()
			for _, m := range s.Sent() {
				s.Must(s.Services[service.Order].Handle(t.Context(), m)) // the other services get nothing
			}
		}
		s.Sent()
		s.Job(service.Order, "stuck")
		wantHTTP(t, s, "/metrics", 200, "shop_orders_stuck 1")
		s.TimeOut()
		s.WantEnd(0)
	})
}

func TestLateEventsStartNoNewSaga(t *testing.T) {
	inEachStyle(t, func(_ *testing.T, s *shoptest.Shop) {
		s.Place(shoptest.Order("o"))
		var all []event.Message
		for records := s.Sent(); len(records) > 0; records = s.Sent() {
			s.Deliver(records...)
			all = append(all, records...)
		}
		s.Place(shoptest.Order("o"))
		s.Deliver(withNewIDs(all)...)
		s.Want(service.Order, `SELECT count(*) FROM outbox`, 0)
		s.WantEnd(1)
	})
}

func TestLastItem(t *testing.T) {
	inEachStyle(t, func(_ *testing.T, s *shoptest.Shop) {
		s.Exec(service.Inventory, `UPDATE items SET supplied = 1, on_hand = 1`)
		for n := range 8 {
			s.Place(shoptest.Order(fmt.Sprint(n)))
		}
		s.Race(s.Sent()...)
		s.WantEnd(1)
	})
}

func TestConfirmAndExpiry(t *testing.T) {
	s := newShop(t, "tcc")
	for _, c := range []struct {
		steps     string
		confirmed int
	}{{"expire job confirm", 0}, {"expire confirm job", 0}, {"job confirm expire job", 1}} {
		s.Place(shoptest.Order(c.steps))
		s.Advance(doStock, reply, doPayment, reply, confirmStock, reply)
		for step := range strings.FieldsSeq(c.steps) {
			switch step {
			case "expire":
				s.MakeDue(service.Payment)
			case "job":
				s.Tick(service.Payment)
			case "confirm":
				s.Advance(confirmPayment)
			}
		}
		s.Settle()
		if c.confirmed == 0 {
			wantHTTP(t, s, "/sagas/?state=stuck", 200, "payment: the hold has expired")
			wantHTTP(t, s, "/metrics", 200, `walferry_saga_open{saga="purchase",state="stuck"} 1`)
		}
		s.Job(service.Order, "expired")
		s.WantEnd(c.confirmed)
	}
}

func TestReconciliationRepairsOnlyOldData(t *testing.T) {
	inEachStyle(t, func(t *testing.T, s *shoptest.Shop) {
		s.Place(express("unpaid"), express("cancelled"))
		s.WantEnd(2)
		s.Exec(service.Payment, `DELETE FROM saga_barriers WHERE id = 'unpaid'; UPDATE accounts SET balance = balance + 100`)
		s.Exec(service.Order, `UPDATE orders SET state = 'cancelled' WHERE id = 'cancelled'`)
		s.Place(shoptest.Order("in flight"))
		s.Deliver(s.Sent()...)
		s.Job(service.Order, "reconcile")
		s.Want(service.Order, `SELECT count(*) FROM outbox`, 0)
		wantHTTP(t, s, "/consistency", 200, `"problems":[]`)

		s.Exec(service.Order, `UPDATE orders SET finished_at = finished_at - $1::interval`, s.Config.LongestSaga())
		wantHTTP(t, s, "/consistency", 409, `{"id":"unpaid","what":"is confirmed, but has no payment","repair":"RepairPayment"}`)
		for range 2 {
			s.Job(service.Order, "reconcile")
			s.Want(service.Order, `SELECT count(*) FROM outbox`, 4)
		}
		wantHTTP(t, s, "/metrics", 200, "shop_inconsistencies 4")
		s.WantEnd(2)
	})
}

// A message that cannot be read becomes a dead letter, so the next one of its order is handled.
func TestAnUnreadableMessageBlocksNoOrder(t *testing.T) {
	s := newShop(t, "orchestration")
	s.Place(shoptest.Order("1"))
	s.Advance(doStock)
	replies := s.Sent(reply)
	damaged := withNewIDs(replies)
	damaged[0].Value = []byte("not JSON")
	startOrderService(t, s, append(damaged, replies...))
	s.Await(service.Order, `SELECT type FROM outbox`, doPayment)
	wantHTTP(t, s, "/sagas/purchase/1", 200, `"event":"stuck","note":"a reply has become a dead letter`)
}
