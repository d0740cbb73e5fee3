package harness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/reconcile"
	"github.com/walferry/walferry/examples/shop/service"
)

// patience limits each wait without progress. It is long, for machines under load.
const patience = 4 * time.Minute

// run is one style on servers of its own.
type run struct {
	options
	Style
	dir      string // for logs and traces
	began    time.Time
	fail     context.CancelCauseFunc
	cfg      service.Config
	sinkKeys string // of walferry.yaml
	pools    map[string]*pgxpool.Pool
	handled  map[string][]message.Type // by service
	victims  map[string]victim
	closers  []func()

	started, placed           atomic.Int64 // orders
	window, nextKill          atomic.Int64 // started may exceed neither
	duplicated, delayed, late atomic.Int64 // messages
	relaying                  atomic.Int64 // messages that the relay has not delivered yet
}

func runStyle(ctx context.Context, o options, style Style) (report reconcile.Report, err error) {
	r := &run{
		options: o, Style: style, began: time.Now(),
		cfg:   service.Config{Sink: o.sink, DSNs: map[string]string{}, Addrs: map[string]string{}, Deadline: o.deadline},
		pools: map[string]*pgxpool.Pool{}, handled: map[string][]message.Type{}, victims: map[string]victim{},
	}
	if o.outage > 0 {
		r.cfg.Attempts = outageAttempts
	}
	if r.dir, err = os.MkdirTemp(os.Getenv("WALFERRY_TEST_DATA"), "shop-"); err != nil {
		return report, err
	}
	ctx, r.fail = context.WithCancelCause(ctx)
	defer func() {
		err = cmp.Or(context.Cause(ctx), err)
		r.fail(nil)
		for _, closer := range slices.Backward(r.closers) {
			closer()
		}
		if err != nil || len(report.Problems) > 0 || r.keep {
			r.say("logs and traces are in %s", r.dir)
		} else {
			err = os.RemoveAll(r.dir)
		}
	}()
	r.say("starting, with seed %d", r.seed)
	starts := []func(context.Context) error{r.startStyleServer, r.startPostgres, r.startBroker, r.startBridge, r.startServices, r.awaitConsumers}
	for _, start := range starts {
		if err := start(ctx); err != nil {
			return report, err
		}
	}
	r.say("see http://%s/consistency and /metrics", r.cfg.Addrs[service.Order])
	if err := r.drive(ctx); err != nil {
		return report, err
	}
	return r.prove(ctx)
}

func (r *run) say(format string, args ...any) {
	say(os.Stdout, "%-13s %4.0fs  %s", r.Name, time.Since(r.began).Seconds(), fmt.Sprintf(format, args...))
}

// drive returns when all orders are finished, and all messages are handled.
func (r *run) drive(ctx context.Context) error {
	group, working := errgroup.WithContext(ctx)
	group.Go(func() error { return r.placeOrders(working) })
	group.Go(func() error { return r.kill(working) })
	group.Go(func() error { return r.interruptProvider(working) })
	group.Go(func() error { return r.watch(working) })
	if err := group.Wait(); err != nil {
		return err
	}
	r.say("all orders are finished; waiting for the top-ups and the last messages")
	if err := Retry(ctx, func() error { return r.topUpsEnded(ctx) }); err != nil {
		return err
	}
	if r.outage > 0 {
		if err := r.replayDeadLetters(ctx); err != nil {
			return err
		}
	}
	return Retry(ctx, func() error { return r.drained(ctx) })
}

// watch shows the progress, and limits the open orders to what this machine can finish soon.
// Without a limit, most orders would time out in a queue.
func (r *run) watch(ctx context.Context) error {
	const tick = 200 * time.Millisecond
	var recent []int64 // the values of finished in the last quarter of a deadline
	var finished int64
	progressed, shown := time.Now(), time.Now()
	for ; finished < int64(r.orders) && ctx.Err() == nil; service.Sleep(ctx, tick) {
		placed, open := r.placed.Load(), int64(0)
		err := r.pools[service.Order].QueryRow(ctx, `SELECT count(*) FROM orders WHERE finished_at IS NULL`).Scan(&open)
		if err == nil && placed-open > finished {
			finished, progressed = placed-open, time.Now()
		}
		recent = append(recent[max(0, len(recent)-int(r.deadline/4/tick)):], finished)
		r.window.Store(finished + min(40+finished-recent[0], 1000))
		if time.Since(progressed) > patience {
			return errors.Join(fmt.Errorf("no order has finished for %v, and %d are open: see the logs", patience, placed-finished), err)
		}
		if time.Since(shown) > 5*time.Second {
			r.say("%d of %d orders finished", finished, r.orders)
			shown = time.Now()
		}
	}
	return ctx.Err()
}

// Retry calls fn until it succeeds. If that takes minutes, or if ctx ends, Retry returns the last error.
func Retry(ctx context.Context, fn func() error) error {
	start := time.Now()
	for {
		err := fn()
		if err == nil || ctx.Err() != nil || time.Since(start) > patience {
			return err
		}
		service.Sleep(ctx, min(100*time.Millisecond+2*time.Since(start), time.Second))
	}
}
