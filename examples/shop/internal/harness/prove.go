package harness

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/examples/shop"
	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/reconcile"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/inbox"
)

// withReceipts also notes the messages of the package saga and the requests to the provider in the inbox, after they are handled.
// Only drained needs that. It relies on shop.New, which sets up the style last.
func withReceipts(style shop.Style) shop.Style {
	extend := func(setup func(*service.Service) error) func(*service.Service) error {
		return func(s *service.Service) error {
			err := setup(s)
			for name, handle := range s.Handlers {
				sagaName, _, _ := strings.Cut(string(name), ".")
				ofSaga := sagaName == service.Purchase || sagaName == service.TopUp
				toProvider := name == message.ChargeCard || name == message.VoidCharge
				if ofSaga || toProvider {
					s.Handlers[name] = withReceipt(s, handle)
				}
			}
			return err
		}
	}
	return shop.Style{Name: style.Name, Order: extend(style.Order), Payment: extend(style.Payment), Inventory: extend(style.Inventory)}
}

func withReceipt(s *service.Service, handle subscribe.Handler) subscribe.Handler {
	return func(ctx context.Context, m event.Message) error {
		if err := handle(ctx, m); err != nil {
			return err
		}
		_, err := inbox.Inbox{}.Handle(ctx, s.DB, s.Name, m.Headers["id"], func(pgx.Tx) error { return nil })
		return err
	}
}

// drained returns an error unless each message is in the inbox of each service that handles its type.
// It counts the inboxes first. If the outboxes have no more messages afterwards, none is in flight.
func (r *run) drained(ctx context.Context) error {
	if n := r.relaying.Load(); n > 0 {
		return fmt.Errorf("the relay has not delivered %d messages", n)
	}
	received, err := r.count(ctx, `SELECT consumer, count(*) FROM inbox GROUP BY 1`, senders()...)
	if err != nil {
		return err
	}
	sent, err := r.count(ctx, `SELECT type, count(*) FROM outbox GROUP BY 1`, senders()...)
	if err != nil {
		return err
	}
	for name, types := range r.handled {
		want := 0
		for _, t := range types {
			want += sent[string(t)]
		}
		if received[name] != want {
			return fmt.Errorf("%s has handled %d of its %d messages: see its log", name, received[name], want)
		}
	}
	return nil
}

// count runs a query for keys and numbers in some databases, and adds the numbers of each key.
func (r *run) count(ctx context.Context, sql string, databases ...string) (map[string]int, error) {
	sums := map[string]int{}
	for _, name := range databases {
		var key string
		var n int
		rows, _ := r.pools[name].Query(ctx, sql) // ForEachRow returns the error
		if _, err := pgx.ForEachRow(rows, []any{&key, &n}, func() error { sums[key] += n; return nil }); err != nil {
			return nil, fmt.Errorf("count in the database of %s: %w", name, err)
		}
	}
	return sums, nil
}

// checkSagas fails if a late message has made the saga of a finished order stuck.
func (r *run) checkSagas(ctx context.Context) error {
	open, err := r.count(ctx, `SELECT state, count(*) FROM saga_instances WHERE finished_at IS NULL GROUP BY 1`, service.Order)
	if len(open) > 0 {
		return fmt.Errorf("all orders are finished, but not these sagas: %v", open)
	}
	return err
}

// prove checks all data, whatever its age. It also prints the number of repairs, because they could hide the mistakes of a style.
func (r *run) prove(ctx context.Context) (reconcile.Report, error) {
	report, err := reconcile.Check(ctx, r.cfg.DSNs, 0)
	if err != nil {
		return report, err
	}
	if report.Orders != r.orders {
		return report, fmt.Errorf("%d orders were accepted, but the database has %d", r.orders, report.Orders)
	}
	if err := errors.Join(r.checkSagas(ctx), r.checkTraces(ctx), r.showTopUps(ctx)); err != nil {
		return report, err
	}
	reasons, err := r.count(ctx, `SELECT reason, count(*) FROM orders WHERE state = 'cancelled' GROUP BY 1`, service.Order)
	if err != nil {
		return report, err
	}
	for _, reason := range slices.Sorted(maps.Keys(reasons)) {
		r.say("%d cancelled (%s)", reasons[reason], reason)
	}
	sent, err := r.count(ctx, `SELECT type, count(*) FROM outbox GROUP BY 1`, service.Order)
	if err != nil {
		return report, err
	}
	repairs := 0
	for _, command := range []message.Type{message.RepairStock, message.RepairPayment, message.BookCourier, message.CancelCourier} {
		repairs += sent[string(command)]
	}
	if r.relays() {
		r.say("%d kills; messages: %d duplicated, %d delayed, %d late", r.kills*len(r.victims), r.duplicated.Load(), r.delayed.Load(), r.late.Load())
	} else if r.faults {
		r.say("%d kills", r.kills*len(r.victims))
	}
	history, err := r.count(ctx, `SELECT split_part(entry->>'event', ' ', 1), count(*)
		FROM saga_instances, json_array_elements(progress->'history') entry WHERE saga = 'purchase' GROUP BY 1`, service.Order)
	if err != nil {
		return report, err
	}
	r.say("%d late replies, %d repairs by reconciliation", sent[string(message.ReplyWasLate)]+history["late"], repairs)
	for _, p := range report.Problems[:min(20, len(report.Problems))] {
		r.say("INCONSISTENT: %s %s", p.ID, p.What)
	}
	r.say("%s", summary(report))
	return report, nil
}
