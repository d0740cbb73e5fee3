package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/signal"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/input"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/testkit/demo"
	"github.com/walferry/walferry/internal/wiring"
)

// options are the flags of the demo.
type options struct {
	events       int
	rate         float64  // events per second; 0: as fast as possible
	dsn          string   // of the user's Postgres; empty: one of the demo's own
	brokers      []string // of the user's Kafka; empty: one in this process
	keep         bool
	sink, source string
}

func (o *options) polls() bool { return o.source == config.SourcePoll }

func (o *options) check() (err error) {
	if o.events < 1 || o.rate < 0 {
		return errors.New("--events must be at least 1, and --rate must not be negative")
	}
	if o.dsn, err = postgresFlag(o.dsn); err != nil {
		return err
	}
	for _, broker := range o.brokers {
		if _, _, err := net.SplitHostPort(broker); err != nil {
			return fmt.Errorf("--kafka must be host:port,...: %w", err)
		}
	}
	return o.checkChoices()
}

// postgresFlag returns the value of --postgres in a form of libpq. Its errors have no part of that value, which can hold the password.
func postgresFlag(text string) (dsn string, err error) {
	if text == "" {
		return "", nil
	}
	if _, err := (&config.Database{DSN: config.Secret(text)}).ConnConfig(); err != nil {
		return "", fmt.Errorf("--postgres: %w", errors.Unwrap(err)) // Unwrap drops the `database "":` prefix
	}
	dsn, _, err = input.DSN(text)
	return dsn, err
}

const (
	writers = 8
	samples = 5 // records that are shown
)

// runDemo runs the demo and prints the proof as the last line.
func runDemo(ctx context.Context, o options) error {
	scr := newScreen()
	// A reader of our output that goes away, such as head, must not keep us from cleaning up.
	signal.Ignore(syscall.SIGPIPE)
	scr.say("walferry-demo: %d events from Postgres to %s", o.events, brokerName(o.sink))
	p, err := newPlace(ctx, o, scr.say)
	var proof demo.Proof
	if err == nil {
		proof, err = newRun(p, scr).prove(ctx)
	}
	if ctx.Err() != nil {
		scr.say("interrupted, cleaning up")
		return errors.Join(errInterrupted, p.leave(ctx))
	}
	if err := errors.Join(err, p.leave(ctx)); err != nil {
		return err
	}
	if o.keep {
		p.sayKept(scr.say)
	}
	scr.say("demo: %s", proof)
	if !proof.Holds() || proof.Committed != o.events {
		return errNotProved
	}
	return nil
}

// run is one run of the demo in its place.
type run struct {
	*place
	screen *screen
	shop   demo.Shop
	ledger *demo.Ledger
	shown  int             // records, by the consumer
	lag    atomic.Int64    // of the last event: nanoseconds from the order service to the consumer
	lags   []time.Duration // of all events, by the consumer
	bridge *bridge.Bridge
}

func newRun(p *place, scr *screen) *run {
	return &run{
		place: p, screen: scr, ledger: demo.NewLedger(),
		shop: demo.Shop{Schema: p.schema, Prefix: p.prefix},
	}
}

// prove sets everything up, runs it, and returns what came of it.
func (r *run) prove(ctx context.Context) (demo.Proof, error) {
	cfg, err := r.config()
	if err != nil {
		return demo.Proof{}, err
	}
	if err := r.furnish(ctx, r.shop, r.screen.say); err != nil {
		return demo.Proof{}, err
	}
	entries := wiring.NewProcess()
	defer entries.Close()
	options := bridgeOptions(cfg, r.screen)
	if err := r.setUp(ctx, entries.Open(options.Settings)); err != nil {
		return demo.Proof{}, err
	}
	r.bridge = bridge.New(entries, options)
	consumer, err := r.consumer(ctx, r.topic())
	if err != nil {
		return demo.Proof{}, err
	}
	defer consumer.Close()
	if err := r.carry(ctx, consumer); err != nil {
		r.explain(ctx)
		return demo.Proof{}, err
	}
	// The bridge has stopped: what is not in the topic now will never be.
	reading, cancel := context.WithTimeout(ctx, stallLimit)
	defer cancel()
	if err := consumer.ReadToEnd(reading, r.arrived); err != nil {
		return demo.Proof{}, err
	}
	proof := r.ledger.Proof()
	if n := len(r.lags); n > 0 {
		slices.Sort(r.lags)
		r.screen.say("consumer  lag: half of the events arrived within %v, 99%% within %v",
			r.lags[n/2].Round(100*time.Microsecond), r.lags[n*99/100].Round(100*time.Microsecond))
	}
	r.report(proof)
	if !proof.Holds() {
		return proof, nil
	}
	return proof, r.replay(ctx, entries.Open(options.Settings))
}

// setUp does what `walferry init` does, and saves the position for the replay.
func (r *run) setUp(ctx context.Context, db database.DB) error {
	did := func(what string) { r.screen.say("bridge    %s", what) }
	db.Detail = func(string) {}
	if r.polls() {
		return setup.Poll(ctx, db, false, did)
	}
	if err := setup.Run(ctx, db, did); err != nil {
		return err
	}
	return r.savePosition(ctx, db)
}

// carry runs order service, bridge and consumer until every event is committed, and the
// bridge says that it has delivered them.
func (r *run) carry(ctx context.Context, consumer demo.Consumer) error {
	group, ctx := errgroup.WithContext(ctx)
	stop, done := context.WithCancel(ctx) // ends what has no end of its own
	defer done()
	group.Go(func() error { return r.bridge.Run(stop) })
	group.Go(func() error { return consumer.Follow(stop, r.arrived) })
	group.Go(func() error { r.screen.watch(stop, r.progress); return nil })
	group.Go(func() error {
		defer done()
		load := demo.Load{
			Shop: r.shop, DSN: r.dsn, Writers: writers, Orders: min(1000, max(10, r.events/10)),
			Events: r.events, Rate: r.rate, Committed: r.ledger.Committed,
		}
		tally, err := load.Run(ctx)
		if err != nil {
			return err
		}
		if r.polls() {
			r.screen.say("service   committed %d transactions, and rolled %d back on purpose", tally.Committed, tally.RolledBack)
			return r.awaitDelivered(ctx)
		}
		if err := r.awaitConfirmed(ctx); err != nil {
			return err
		}
		r.screen.say("service   committed %d transactions, %d of them with logical messages, and rolled %d back on purpose",
			tally.Committed, tally.Messages, tally.RolledBack)
		r.screen.say("bridge    confirmed the last of %d events", r.events)
		return nil
	})
	return group.Wait()
}

// arrived takes a record from the consumer.
func (r *run) arrived(a demo.Arrival) {
	r.ledger.Delivered(a.Event)
	lag := time.Since(a.WrittenAt)
	r.lag.Store(int64(lag))
	r.lags = append(r.lags, lag)
	if r.shown < samples {
		r.screen.say("consumer  %s", a.Record)
	}
	if r.shown++; r.shown == samples && r.events > samples {
		r.screen.say("consumer  ... and so on")
	}
}

func (r *run) progress() string {
	committed, delivered := r.ledger.Counts()
	return fmt.Sprintf("committed %d/%d  delivered %d  in flight %d  lag %v", committed, r.events, delivered,
		r.bridge.Status().Inflight, time.Duration(r.lag.Load()).Round(100*time.Microsecond))
}

// stallLimit is how long the demo waits while nothing moves.
const stallLimit = time.Minute

// awaitDelivered waits until the consumer has as many events as were committed, or gets no more. The proof then names what is missing.
func (r *run) awaitDelivered(ctx context.Context) error {
	poll := time.NewTicker(20 * time.Millisecond)
	defer poll.Stop()
	for moved, was := time.Now(), 0; time.Since(moved) < stallLimit; {
		committed, delivered := r.ledger.Counts()
		if delivered >= committed {
			break
		}
		if delivered != was {
			moved, was = time.Now(), delivered
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-poll.C:
		}
	}
	return nil
}

// awaitConfirmed waits until Postgres has the bridge's word, confirmed_flush_lsn, that
// everything is delivered that is committed now.
func (r *run) awaitConfirmed(ctx context.Context) error {
	conn, err := pgx.Connect(ctx, r.dsn)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // it only read
	var end string
	if err := conn.QueryRow(ctx, `SELECT pg_current_wal_lsn()::text`).Scan(&end); err != nil {
		return fmt.Errorf("read the current LSN: %w", err)
	}
	poll := time.NewTicker(20 * time.Millisecond)
	defer poll.Stop()
	moved, was := time.Now(), ""
	for {
		var confirmed bool
		var lsn string
		err := conn.QueryRow(ctx, `SELECT confirmed_flush_lsn >= $2::text::pg_lsn, confirmed_flush_lsn::text
			FROM pg_replication_slots WHERE slot_name = $1`, r.slot, end).Scan(&confirmed, &lsn)
		switch {
		case err != nil:
			return fmt.Errorf("read slot %s: %w", r.slot, err)
		case confirmed:
			return nil
		case lsn != was:
			moved, was = time.Now(), lsn
		case time.Since(moved) > stallLimit:
			return fmt.Errorf("slot %s is confirmed up to %s only, not %s, and has not moved for %v", r.slot, lsn, end, stallLimit)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-poll.C:
		}
	}
}

const (
	savedName    = "start"
	replayPrefix = "replay."
)

// savePosition does what `walferry checkpoint save` does.
func (r *run) savePosition(ctx context.Context, db database.DB) error {
	saved, err := replay.Save(ctx, db, savedName, false)
	if err == nil {
		r.screen.say("bridge    saved position %s as %s", saved.Pos, savedName)
	}
	return err
}

// replay publishes the events again, and compares what arrives with what was committed. It reads the WAL from the saved position, or with
// polling the table.
func (r *run) replay(ctx context.Context, db database.DB) error {
	topic := replayPrefix + r.topic()
	if err := r.bindQueue(ctx, topic); err != nil {
		return err
	}
	options := replay.Options{DB: db, Target: replay.Target{Prefix: replayPrefix}, Say: func(string) {}}
	if r.polls() {
		if _, err := replay.FromTable(ctx, options); err != nil {
			return err
		}
		r.screen.say("replay    from the table to topic %s", topic)
	} else {
		options.Request.FromName = savedName
		report, err := replay.Run(ctx, options)
		if err != nil {
			return err
		}
		r.screen.say("replay    from the saved position %s (%s) to topic %s", savedName, report.Range.From, topic)
	}
	consumer, err := r.consumer(ctx, topic)
	if err != nil {
		return err
	}
	defer consumer.Close()
	ctx, cancel := context.WithTimeout(ctx, stallLimit)
	defer cancel()
	var again []demo.Event
	if err := consumer.ReadToEnd(ctx, func(a demo.Arrival) { again = append(again, a.Event) }); err != nil {
		return err
	}
	proof := r.ledger.Check(again)
	r.screen.say("replay    %s", proof)
	r.report(proof)
	if !proof.Holds() {
		return errNotProved
	}
	return nil
}

// report shows the first events of every kind that must not be.
func (r *run) report(p demo.Proof) {
	for _, kind := range []struct {
		name   string
		events []demo.Event
	}{
		{"lost", p.Lost},
		{"duplicated", p.Duplicated},
		{"out of order", p.OutOfOrder},
		{"delivered, but never committed", p.Phantoms},
	} {
		for i, e := range kind.events {
			if i == samples {
				r.screen.say("... and %d more", len(kind.events)-i)
				break
			}
			r.screen.say("%s: %s version %d, event %s", kind.name, e.Order, e.Version, e.ID)
		}
	}
	if !p.Holds() && !r.keep {
		r.screen.say("run it again with --keep to look at what it leaves behind")
	}
}

// explain says after a failure what there is to look at.
func (r *run) explain(ctx context.Context) {
	if ctx.Err() != nil {
		return // somebody stopped it
	}
	status := r.bridge.Status()
	r.screen.say("look at   bridge: %s, %d events in flight, confirmed up to %s %s", status.State, status.Inflight, status.ConfirmedLSN, status.LastError)
	if r.server == nil && r.polls() {
		r.screen.say("look at   Postgres: its log, and table walferry_poll.pollers (run with --keep)")
		return
	}
	if r.server == nil {
		r.screen.say("look at   Postgres: its log, and slot %s in pg_replication_slots (run with --keep)", r.slot)
		return
	}
	r.screen.say("look at   Postgres, whose log ends with:\n%s", r.server.Log())
}
