package reconcile

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/order"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/saga"
)

// snapshot has the rows of all databases, by ID. The rows of one database are from one moment, those of different databases are not.
type snapshot struct {
	now                            time.Time
	orders                         map[string]orderRow
	users                          map[string]userRow
	stock, payments                map[string]barrierRow
	topUps                         map[string]topUpRow
	credits, charges               map[string]amountRow
	items, accounts                map[string]balanceRow
	customers, addresses, couriers map[string]key
}

type key struct{ ID string }

func (k key) id() string { return k.ID }

type orderRow struct {
	key
	Order       message.Order
	State       order.State
	Since       time.Time // when it finished, or else when it was placed
	Traceparent string
}

type userRow struct {
	key
	CreditCents int
	Since       time.Time
}

type barrierRow struct {
	key
	Order message.Order
	State saga.Status
	Since time.Time
}

func (b barrierRow) inEffect() bool { return b.State == saga.Held || b.State == saga.Done }

type topUpRow struct {
	key
	State saga.State
	Cents int
	Since time.Time
}

// amountRow is money that a top-up has moved.
type amountRow struct {
	key
	User  string
	Cents int
}

type balanceRow struct {
	key
	Start, Left, Held int
}

// read begins with the orders. If an order is finished there, the other services have done their part before they are read.
func read(ctx context.Context, dsns map[string]string) (*snapshot, error) {
	const barriers = `SELECT id, data, CASE state WHEN 'confirmed' THEN 'done' ELSE state END, updated_at
		FROM saga_barriers WHERE saga = 'purchase'`
	var s snapshot
	names := []string{service.Order, service.Inventory, service.Payment, service.Carrier, service.Provider}
	batches := map[string]*pgx.Batch{}
	for _, name := range names {
		batches[name] = new(pgx.Batch)
	}
	batches[service.Order].Queue(`SELECT now()`).QueryRow(func(row pgx.Row) error { return row.Scan(&s.now) })
	queue(batches[service.Order], &s.orders, `SELECT id, request, state, coalesce(finished_at, created_at), traceparent FROM orders`)
	queue(batches[service.Order], &s.users, `SELECT id, credit_cents, created_at FROM users`)
	queue(batches[service.Order], &s.customers, `SELECT id FROM customers`)
	queue(batches[service.Inventory], &s.stock, barriers)
	queue(batches[service.Inventory], &s.items, `SELECT id, supplied, on_hand, held FROM items`)
	queue(batches[service.Inventory], &s.addresses, `SELECT id FROM addresses`)
	queue(batches[service.Payment], &s.payments, barriers)
	queue(batches[service.Payment], &s.accounts, `SELECT id, 0, balance, held FROM accounts`) // users has the start
	queue(batches[service.Carrier], &s.couriers, `SELECT id FROM couriers WHERE booked`)
	queue(batches[service.Order], &s.topUps, `SELECT id, state, cents, coalesce(finished_at, created_at) FROM top_ups`)
	queue(batches[service.Payment], &s.credits, `SELECT id, account, cents FROM credits`)
	queue(batches[service.Provider], &s.charges, `SELECT id, min(customer), sum(cents)::bigint FROM charges WHERE state = 'approved' GROUP BY id`)
	for _, name := range names {
		if err := send(ctx, dsns[name], batches[name]); err != nil {
			return nil, fmt.Errorf("read the database of %s: %w", name, err)
		}
	}
	return &s, nil
}

func queue[Row interface{ id() string }](batch *pgx.Batch, into *map[string]Row, sql string) {
	batch.Queue(sql).Query(func(rows pgx.Rows) error {
		all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[Row])
		*into = make(map[string]Row, len(all))
		for _, row := range all {
			(*into)[row.id()] = row
		}
		return err
	})
}

func send(ctx context.Context, dsn string, batch *pgx.Batch) error {
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // it has only read
	return pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly}, func(tx pgx.Tx) error {
		return tx.SendBatch(ctx, batch).Close()
	})
}
