// Package reconcile compares the databases of all services. The scheduled job, GET /consistency and the proof of `make shop` all use Check.
package reconcile

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/order"
	"github.com/walferry/walferry/saga"
)

// Report is the result of Check.
type Report struct {
	Orders    int       `json:"orders"`
	Confirmed int       `json:"confirmed"`
	Cancelled int       `json:"cancelled"`
	Problems  []Problem `json:"problems"`
}

// Problem is one inconsistency.
type Problem struct {
	ID     string       `json:"id"` // of an order, a top-up, a user or an item
	What   string       `json:"what"`
	Repair message.Type `json:"repair,omitempty"` // the command that repairs it; empty if a person must decide

	order orderRow
}

// Check returns the inconsistencies. It ignores orders and users that are younger than age, because their messages may be in flight.
func Check(ctx context.Context, dsns map[string]string, age time.Duration) (Report, error) {
	s, err := read(ctx, dsns)
	if err != nil {
		return Report{}, err
	}
	r := Report{Problems: []Problem{}}
	cutoff := s.now.Add(-age)
	for _, o := range s.orders {
		if o.Since.Before(cutoff) {
			r.checkOrder(s, o)
		}
	}
	for _, rows := range []map[string]barrierRow{s.stock, s.payments} {
		for id, row := range rows {
			if _, known := s.orders[id]; !known && row.inEffect() && row.Since.Before(cutoff) {
				r.add(id, "does not exist, but has stock or money")
			}
		}
	}
	for _, topUp := range s.topUps {
		if topUp.Since.Before(cutoff) {
			r.checkTopUp(s, topUp)
		}
	}
	r.checkSums(s, cutoff)
	slices.SortStableFunc(r.Problems, func(a, b Problem) int { return cmp.Compare(a.ID, b.ID) })
	return r, nil
}

// checkOrder checks that a confirmed order has its stock, payment and courier, and that a cancelled one has none of them.
func (r *Report) checkOrder(s *snapshot, o orderRow) {
	r.Orders++
	switch o.State {
	case order.Confirmed:
		r.Confirmed++
	case order.Cancelled:
		r.Cancelled++
	default:
		r.add(o.ID, "is still %s", o.State) // its timeouts already repeat the commands
		return
	}
	r.checkStep(o, "stock", s.stock[o.ID], message.RepairStock)
	r.checkStep(o, "payment", s.payments[o.ID], message.RepairPayment)
	_, booked := s.couriers[o.ID]
	switch needed := o.State == order.Confirmed && o.Order.Express; {
	case needed && !booked:
		r.addRepairable(o, "has no courier", message.BookCourier)
	case booked && !needed:
		r.addRepairable(o, "has a courier", message.CancelCourier)
	}
}

func (r *Report) checkStep(o orderRow, name string, step barrierRow, repair message.Type) {
	switch {
	case o.State == order.Cancelled:
		if step.inEffect() {
			r.addRepairable(o, "keeps its "+name, repair)
		}
	case step.State == "":
		r.addRepairable(o, "has no "+name, repair)
	case step.State != saga.Done:
		r.add(o.ID, "is confirmed, but its %s is %s", name, step.State)
	case step.Order != o.Order:
		r.add(o.ID, "is confirmed, but its %s is for other details", name)
	}
}

// checkTopUp checks that a completed top-up was charged and credited, and that a compensated one was neither.
func (r *Report) checkTopUp(s *snapshot, topUp topUpRow) {
	if topUp.State == saga.Running {
		r.add(topUp.ID, "is still running")
		return
	}
	want := 0
	if topUp.State == saga.Completed {
		want = topUp.Cents
	}
	charged := s.charges[topUp.ID].Cents
	credited := s.credits[topUp.ID].Cents
	if charged != want || credited != want {
		r.add(topUp.ID, "is %s, but %d cents are charged and %d credited", topUp.State, charged, credited)
	}
}

// checkSums checks that items and money are conserved. Each order counts once, so a payment that was taken twice shows here.
func (r *Report) checkSums(s *snapshot, cutoff time.Time) {
	type group struct {
		id    string
		state saga.Status
	}
	items, cents := map[group]int{}, map[group]int{}
	for _, row := range s.stock {
		items[group{row.Order.Item, row.State}] += row.Order.Quantity
	}
	for _, row := range s.payments {
		cents[group{row.Order.User, row.State}] += row.Order.Cents
	}
	compare := func(b balanceRow, sums map[group]int) {
		if left, held := b.Start-sums[group{b.ID, saga.Done}], sums[group{b.ID, saga.Held}]; b.Left != left || b.Held != held {
			r.add(b.ID, "has %d with %d held, but should have %d with %d held", b.Left, b.Held, left, held)
		}
		if b.Left < b.Held {
			r.add(b.ID, "is negative: %d available", b.Left-b.Held)
		}
	}
	for _, item := range s.items {
		compare(item, items)
	}
	credited := map[string]int{}
	for _, credit := range s.credits {
		credited[credit.User] += credit.Cents
	}
	for id, user := range s.users {
		account, hasAccount := s.accounts[id]
		if hasAccount {
			account.Start = user.CreditCents + credited[id]
			compare(account, cents)
		}
		if user.Since.Before(cutoff) && (!hasAccount || s.customers[id].ID == "" || s.addresses[id].ID == "") {
			r.add(id, "is not known to all three services")
		}
	}
}

func (r *Report) add(id, format string, args ...any) {
	r.Problems = append(r.Problems, Problem{ID: id, What: fmt.Sprintf(format, args...)})
}

func (r *Report) addRepairable(o orderRow, what string, repair message.Type) {
	r.Problems = append(r.Problems, Problem{ID: o.ID, What: fmt.Sprintf("is %s, but %s", o.State, what), Repair: repair, order: o})
}
