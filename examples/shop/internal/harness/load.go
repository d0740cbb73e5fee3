package harness

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/service"
)

const (
	items         = 50
	ordersPerUser = 20
	centsPerItem  = 500
)

// supplyItems fills the inventory. An order takes two items on average, so every tenth item sells out halfway through the run.
func (r *run) supplyItems(ctx context.Context) error {
	_, err := r.pools[service.Inventory].Exec(ctx, `INSERT INTO items SELECT 'item-' || i, n, n
		FROM generate_series(0, $1 - 1) i, LATERAL (SELECT $2 * CASE WHEN i % 10 = 9 THEN 1 ELSE 10 END) s(n)`, items, r.orders/items+1)
	return err
}

func (r *run) placeOrders(ctx context.Context) error {
	client := service.NewClient()
	defer client.CloseIdleConnections()
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(32)
	for first := 0; first < r.orders; first += ordersPerUser {
		group.Go(func() error { return r.customer(ctx, client, first) })
	}
	return group.Wait()
}

// customer registers, tops up the account, places orders, and tries to cancel a few. Some customers run out of money.
func (r *run) customer(ctx context.Context, client *http.Client, first int) error {
	random := rand.New(rand.NewPCG(r.seed, uint64(first)+1))
	user := message.User{ID: fmt.Sprint("user-", first/ordersPerUser), Address: "1 Main Street", CreditCents: (28 + random.IntN(30)) * centsPerItem}
	if err := r.post(ctx, client, "/users", user); err != nil {
		return err
	}
	for _, topUp := range topUpsOf(user.ID, first/ordersPerUser) {
		if err := r.post(ctx, client, "/topups", topUp); err != nil {
			return err
		}
	}
	for n := first; n < min(first+ordersPerUser, r.orders); n++ {
		for turn := r.started.Add(1); turn > min(r.window.Load(), r.nextKill.Load()) && ctx.Err() == nil; {
			service.Sleep(ctx, 200*time.Millisecond)
		}
		quantity := 1 + random.IntN(3)
		o := message.Order{
			ID: fmt.Sprint("order-", n), User: user.ID, Item: fmt.Sprint("item-", random.IntN(items)),
			Quantity: quantity, Cents: quantity * centsPerItem, Express: random.IntN(20) == 0,
		}
		sampled := 0 // each purchase has a trace, but only the spans of each user's first one are exported
		if n == first {
			sampled = 1
		}
		ctx := service.WithTraceparent(ctx, fmt.Sprintf("00-%032x-%016x-%02x", n+1, 1, sampled))
		if err := r.post(ctx, client, "/orders", o); err != nil {
			return err
		}
		r.placed.Add(1)
		if random.IntN(100) == 0 {
			if err := r.post(ctx, client, "/orders/cancel", o); err != nil {
				return err
			}
		}
	}
	return nil
}

// post repeats a request to the order service until it succeeds.
func (r *run) post(ctx context.Context, client *http.Client, path string, body any) error {
	return Retry(ctx, func() error {
		_, err := service.Post(ctx, client, "http://"+r.cfg.Addrs[service.Order]+path, body)
		return err
	})
}
