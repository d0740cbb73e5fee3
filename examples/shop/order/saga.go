package order

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
)

// State says how far an order has come.
type State string

// Confirmed and Cancelled are final.
const (
	Pending    State = "pending"
	Confirmed  State = "confirmed"
	Cancelling State = "cancelling"
	Stuck      State = "stuck" // still cancelling after several timeouts: a person should look
	Cancelled  State = "cancelled"
)

// stuckAfter is the timeout at which an order that is still cancelling becomes stuck. Its timeouts continue.
const stuckAfter = 4

// Announce begins a purchase that has no saga.Coordinator. Until the order is finished, a timer sends OrderTimedOut after each deadline.
func Announce(ctx context.Context, tx service.Tx, o message.Order) error {
	err := tx.SendEvery(ctx, timer(o), max(tx.Service.Deadline, time.Second), message.Message{Type: message.OrderTimedOut, Order: o})
	if err != nil {
		return err
	}
	return tx.Send(ctx, o, message.OrderPlaced)
}

func timer(o message.Order) string { return "deadline/" + o.ID }

// Saga is the stored state of an order in the choreography, and with Temporal. The other styles leave that to the package saga.
type Saga struct {
	State    State
	awaits   []message.Type
	reason   message.Type
	timeouts int
	outgoing []message.Type
}

// In reports whether the saga is in one of the states.
func (s *Saga) In(states ...State) bool { return slices.Contains(states, s.State) }

// Send adds messages, which are committed together with the new state.
func (s *Saga) Send(types ...message.Type) { s.outgoing = append(s.outgoing, types...) }

// Enter changes the state, and names the replies that the new state waits for.
func (s *Saga) Enter(state State, awaits ...message.Type) {
	s.State, s.awaits = state, awaits
	if state == Confirmed {
		s.Send(message.OrderConfirmed)
	}
	if state == Cancelled {
		s.Send(message.OrderCancelled)
	}
}

// Abort begins the compensation. It always waits for both services, because a step without a reply may have run.
func (s *Saga) Abort(reason message.Type) {
	s.reason = reason
	s.Enter(Cancelling, message.StockReleased, message.PaymentRefunded)
}

// Receive notes a reply, and reports whether it is the last one that the state waits for.
// A success after Abort changes nothing, because its compensation is already requested.
func (s *Saga) Receive(reply message.Type) (complete bool) {
	if i := slices.Index(s.awaits, reply); i >= 0 {
		s.awaits = slices.Delete(s.awaits, i, i+1)
		return len(s.awaits) == 0
	}
	if s.In(Cancelling, Stuck, Cancelled) && reply == message.PaymentTaken {
		s.Send(message.ReplyWasLate)
	}
	return false
}

func (s *Saga) countTimeout() {
	s.timeouts++
	if s.In(Cancelling) && s.timeouts >= stuckAfter {
		s.State = Stuck
	}
}

// On lets decide change the saga when one of the events arrives.
func On(s *service.Service, decide func(*Saga, message.Type), events ...message.Type) {
	for _, event := range events {
		s.On(event, func(ctx context.Context, tx service.Tx, m message.Message) error {
			_, err := Update(ctx, tx, m.Order, func(saga *Saga) {
				if event == message.OrderTimedOut {
					saga.countTimeout()
				}
				decide(saga, event)
			})
			return err
		})
	}
}

// Update loads the saga, calls change, and stores the result. If another transaction has changed the saga meanwhile, the version differs,
// and Update starts again. So any number of processes may handle replies, without a distributed lock.
func Update(ctx context.Context, tx service.Tx, o message.Order, change func(*Saga)) (State, error) {
	for {
		var s Saga
		var version int
		err := tx.QueryRow(ctx, `SELECT state, awaits, reason, timeouts, version FROM orders WHERE id = $1`, o.ID).
			Scan(&s.State, &s.awaits, &s.reason, &s.timeouts, &version)
		if err != nil { // also for an unknown order, so that its message is retried and not dropped
			return "", fmt.Errorf("load the order: %w", err)
		}
		change(&s)
		finished := s.In(Confirmed, Cancelled)
		stored, err := tx.Changed(ctx, `UPDATE orders SET state = $3, awaits = $4, reason = $5, timeouts = $6, version = version + 1,
				finished_at = CASE WHEN $7 THEN coalesce(finished_at, now()) END
			WHERE id = $1 AND version = $2`, o.ID, version, s.State, s.awaits, s.reason, s.timeouts, finished)
		if stored && finished {
			_, err = tx.Service.Sagas.Unschedule(ctx, tx, timer(o))
		}
		if err != nil {
			return "", fmt.Errorf("store the order: %w", err)
		}
		if stored {
			return s.State, tx.Send(ctx, o, s.outgoing...)
		}
	}
}
