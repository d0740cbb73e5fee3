package harness

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/reconcile"
	"github.com/walferry/walferry/examples/shop/service"
)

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

// prove checks all data, whatever its age. It also prints the number of repairs, because they could hide the mistakes of a style.
func (r *run) prove(ctx context.Context) (reconcile.Report, error) {
	report, err := reconcile.Check(ctx, r.cfg.DSNs, 0)
	if err != nil {
		return report, err
	}
	if report.Orders != r.orders {
		return report, fmt.Errorf("%d orders were accepted, but the database has %d", r.orders, report.Orders)
	}
	if err := r.checkTraces(ctx); err != nil {
		return report, err
	}
	reasons, err := r.count(ctx, `SELECT reason, count(*) FROM orders WHERE state = 'cancelled' GROUP BY 1`, service.Order)
	if err != nil {
		return report, err
	}
	for _, reason := range slices.Sorted(maps.Keys(reasons)) {
		r.say("%d cancelled after %s", reasons[reason], reason)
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
	r.say("%d replies after an abort, %d repairs by reconciliation", sent[string(message.ReplyWasLate)], repairs)
	for _, p := range report.Problems[:min(20, len(report.Problems))] {
		r.say("INCONSISTENT: %s %s", p.ID, p.What)
	}
	r.say("%s", summary(report))
	return report, nil
}
