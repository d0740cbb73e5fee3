package world

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/patience"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/wiring"
)

// Patience is how long a wait may go without progress.
const Patience = site.Patience

// World is a database of its own with an outbox, a slot, and topics of its own.
type World struct {
	T      *testing.T
	Admin  string // DSN of the maintenance database
	Prefix string // of the world's topics and its database
	Cfg    *config.Config
	Conn   *pgx.Conn

	// How its bridges in this process dial; nil: directly.
	DialKafka    pgconn.DialFunc
	DialPostgres pgconn.DialFunc
}

var worlds atomic.Int64

// New creates a database, changes its configuration as edit says, and sets it up.
func New(t *testing.T, admin string, edit func(*config.Config)) *World {
	t.Helper()
	w := Bare(t, admin, "", edit)
	w.Setup()
	return w
}

// Setup does what `walferry init` does.
func (w *World) Setup() {
	w.T.Helper()
	if err := setup.Run(w.T.Context(), w.Open(), func(string) {}); err != nil {
		w.T.Fatal(err)
	}
}

// Bare creates a database, with options such as ENCODING, without any set-up.
func Bare(t *testing.T, admin, options string, edit func(*config.Config)) *World {
	t.Helper()
	w := &World{T: t, Admin: admin, Prefix: fmt.Sprintf("w%d_%d", time.Now().UnixMilli(), worlds.Add(1))}
	root, err := pgx.Connect(t.Context(), admin)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = root.Close(context.Background()) }()
	if _, err := root.Exec(t.Context(), "CREATE DATABASE "+w.Prefix+" "+options); err != nil {
		t.Fatal(err)
	}
	dsn := DSNOf(t, admin, w.Prefix)
	w.Cfg = ParseConfig(t, fmt.Sprintf(`
databases:
  - name: shop
    dsn: %s
    slot: %s
    publication: walferry
    outbox:
      - table: public.outbox
        topic: %s.{aggregatetype}
    messages:
      prefix: outbox
      topic: %s.{aggregatetype}
kafka:
  brokers: %q
  compression: lz4
`, dsn, w.Prefix, w.Prefix, w.Prefix, SharedKafka()))
	w.Cfg.Delivery = cmp.Or(DefaultDelivery, w.Cfg.Delivery)
	if edit != nil {
		edit(w.Cfg)
	}
	if w.Conn, err = pgx.Connect(t.Context(), dsn+"&client_encoding=UTF8"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.drop)
	return w
}

// On makes a world publish to other brokers than the shared one.
func On(seeds ...string) func(*config.Config) {
	return func(cfg *config.Config) { cfg.Kafka.Brokers = seeds }
}

// WithoutCheckpoints is for tests of what walferry notices by itself.
func WithoutCheckpoints(c *config.Config) { c.Checkpoint.Topic, c.Delivery = "", AtLeastOnce }

// The values of delivery.
const (
	AtLeastOnce = "at_least_once"
	ExactlyOnce = "exactly_once"
)

// OnceEach makes a world's bridges commit events and checkpoints together.
func OnceEach(c *config.Config) { c.Delivery = ExactlyOnce }

func DSNOf(t *testing.T, admin, database string) string {
	t.Helper()
	cfg, err := pgx.ParseConfig(admin)
	if err != nil {
		t.Fatal(err)
	}
	hosts := []string{fmt.Sprintf("%s:%d", cfg.Host, cfg.Port)}
	for _, f := range cfg.Fallbacks {
		hosts = append(hosts, fmt.Sprintf("%s:%d", f.Host, f.Port))
	}
	hosts = slices.Compact(hosts) // one is there with TLS and without
	dsn := fmt.Sprintf("postgres://%s/%s?user=%s&sslmode=disable", strings.Join(hosts, ","), database, cfg.User)
	if cfg.Password != "" {
		dsn += "&password=" + cfg.Password
	}
	if len(hosts) > 1 {
		dsn += "&target_session_attrs=read-write"
	}
	return dsn
}

func ParseConfig(t *testing.T, text string) *config.Config {
	t.Helper()
	cfg, err := config.Parse("test.yaml", []byte(text), func(string) (string, bool) { return "", false })
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

// drop frees the slot, so that a shared server does not keep WAL for it.
func (w *World) drop() {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	_ = w.Conn.Close(ctx)
	w.Postgres().DropSlot(w.Prefix)
}

// DropSlot drops a slot, if there is one, as soon as nobody holds it.
func (pg Postgres) DropSlot(slot string) {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	root, err := pgx.Connect(ctx, pg.w.Admin)
	if err != nil {
		return // the test has stopped its server
	}
	defer func() { _ = root.Close(ctx) }()
	Await(pg.w.T, "the slot to be dropped", func() error {
		_, err := root.Exec(ctx, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1", slot)
		return err
	})
}

func (w *World) Exec(sql string, args ...any) {
	w.T.Helper()
	if _, err := w.Conn.Exec(w.T.Context(), sql, args...); err != nil {
		w.T.Fatalf("%s: %v", sql, err)
	}
}

func (w *World) Query(sql string, args ...any) string {
	w.T.Helper()
	var s string
	if err := w.Conn.QueryRow(w.T.Context(), sql, args...).Scan(&s); err != nil {
		w.T.Fatalf("%s: %v", sql, err)
	}
	return s
}

// Insert writes one outbox row of type order.
func (w *World) Insert(key, payload string) {
	w.T.Helper()
	w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', $1, 'T', $2)", key, payload)
}

// Running is a bridge that runs in this process.
type Running struct {
	T      *testing.T
	Bridge *bridge.Bridge
	Log    *site.Transcript
	stop   context.CancelFunc
	Done   chan struct{}
	Err    error
}

// Run starts a bridge; until "" runs it until it is stopped.
func (w *World) Run(until string) *Running {
	w.T.Helper()
	return w.Start(w.Options(until, zerolog.InfoLevel))
}

// Wiring returns how commands reach the servers.
func (w *World) Wiring() database.Settings {
	o := database.SettingsOf(w.Cfg, w.Cfg.Databases[0], zerolog.Nop())
	o.Dial, o.DialPostgres = w.DialKafka, w.DialPostgres
	return o
}

// Open returns the database as commands get it.
func (w *World) Open() database.DB { return wiring.Process{}.Open(w.Wiring()) }

// Options are those of a bridge of the world that logs from this level on. It ends at until, or for "" when it is
// stopped.
func (w *World) Options(until string, level zerolog.Level) bridge.Options {
	w.T.Helper()
	o := bridge.Options{Settings: w.Wiring(), Metrics: bridge.NewMetrics(prometheus.NewRegistry(), "test", "test")}
	o.Log = zerolog.New(nil).Level(level)
	if until != "" {
		var err error
		if o.Until, err = event.ParseLSN(until); err != nil {
			w.T.Fatal(err)
		}
	}
	return o
}

// Start runs a bridge with these options until it ends or the test does; its log goes to running.log.
func (w *World) Start(o bridge.Options) *Running {
	w.T.Helper()
	r := &Running{T: w.T, Log: &site.Transcript{}, Done: make(chan struct{})}
	o.Log = o.Log.Output(r.Log)
	process := wiring.NewProcess()
	r.Bridge = bridge.New(process, o)
	ctx, stop := context.WithCancel(context.Background())
	r.stop = stop
	go func() {
		defer close(r.Done)
		defer process.Close()
		r.Err = r.Bridge.Run(ctx)
	}()
	w.T.Cleanup(func() {
		stop()
		<-r.Done
		if w.T.Failed() {
			w.T.Logf("the bridge ended with %v; its log:\n%s", r.Err, r.Log)
		}
	})
	return r
}

// Wait returns what the bridge ended with.
func (r *Running) Wait() error {
	r.T.Helper()
	ctx, cancel := patience.Context(context.Background(), Patience, func() string {
		s := r.Bridge.Status()
		return fmt.Sprint(s.State, s.Events, s.LastProgress)
	})
	defer cancel()
	select {
	case <-r.Done:
		return r.Err
	case <-ctx.Done():
		r.T.Fatalf("the bridge still runs: %v: %+v", context.Cause(ctx), r.Bridge.Status())
		return nil
	}
}

// Drain stops the bridge as SIGTERM does.
func (r *Running) Drain() {
	r.T.Helper()
	r.stop()
	if err := r.Wait(); err != nil {
		r.T.Errorf("drain: %v", err)
	}
}

func (r *Running) AwaitState(state monitor.State) {
	r.T.Helper()
	Await(r.T, "state "+string(state), func() error {
		s := r.Bridge.Status()
		switch s.State {
		case state:
			return nil
		case monitor.Failed, monitor.SlotLost, monitor.Stopped:
			r.T.Fatalf("state is %s, want %s: %s", s.State, state, s.LastError)
		}
		return fmt.Errorf("state is %s: %s", s.State, s.LastError)
	})
}

// DrainAll runs a bridge up to the present end of WAL.
func (w *World) DrainAll() {
	w.T.Helper()
	if err := w.Run(w.Postgres().WALEnd()).Wait(); err != nil {
		w.T.Fatal(err)
	}
}

// WALEnd returns the end of a commit record that is younger than everything so far.
func (pg Postgres) WALEnd() string {
	pg.w.T.Helper()
	// A transaction of its own, because WAL may end in a page header that no record ever
	// ends behind.
	pg.w.Exec("SELECT pg_logical_emit_message(true, 'wal-end', '')")
	return pg.w.Query("SELECT pg_current_wal_flush_lsn()::text")
}

// Records returns everything in the world's topics, in each partition's order.
func (w *World) Records() []*kgo.Record {
	w.T.Helper()
	var records []*kgo.Record
	w.EachRecord(func(r *kgo.Record) { records = append(records, r) })
	return records
}

// EachRecord visits everything that is committed in the world's topics, in each partition's order, or is in its file.
func (w *World) EachRecord(visit func(*kgo.Record)) {
	w.T.Helper()
	if w.Cfg.Sink.File != "" {
		eachLine(w.T, w.Cfg.Sink.File, visit)
		return
	}
	brokers.ReadKafka(w.T, w.Cfg.Kafka.Brokers, func(topic string) bool { return strings.HasPrefix(topic, w.Prefix+".") }, visit)
}

func Header(r *kgo.Record, key string) string {
	for _, h := range r.Headers {
		if h.Key == key {
			return string(h.Value)
		}
	}
	return ""
}

// Await calls check until it returns nil. As in site.Await, an error with a new text counts as progress.
func Await(t *testing.T, what string, check func() error) {
	t.Helper()
	AwaitWithin(t, Patience, what, check)
}

// AwaitWithin is Await for what may go without progress for another time. It looks more often than site.Await, because a bridge in this process
// passes through some states quickly.
func AwaitWithin(t *testing.T, limit time.Duration, what string, check func() error) {
	t.Helper()
	watch, tick := patience.New(limit), time.NewTicker(20*time.Millisecond)
	defer tick.Stop()
	for err := check(); err != nil; err = check() {
		if over := watch.Observe(err.Error()); over != nil {
			t.Fatalf("waited for %s: %v: %v", what, over, err)
		}
		<-tick.C
	}
}
