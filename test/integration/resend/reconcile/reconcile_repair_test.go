package reconcile

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/commands/reconcile"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// refusesToRepair fails unless a repair says all the parts and publishes nothing.
func refusesToRepair(w *world.World, edit func(*reconcile.Options), parts ...string) (report []world.Reported) {
	w.T.Helper()
	records := 0
	count := func(*kgo.Record) { records++ }
	w.EachRecord(count)
	before := records
	var text bytes.Buffer
	o := reconcile.Options{DB: w.Open(), Repair: true, MaxRepair: 1000, Report: &text, Memory: 1 << 20, Timeout: world.Patience}
	edit(&o)
	_, err := reconcile.Run(w.T.Context(), o)
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) {
			w.T.Errorf("%v, want an error with %q", err, part)
		}
	}
	w.T.Log(err)
	records = 0
	w.EachRecord(count)
	if records != before {
		w.T.Errorf("%d records were published", records-before)
	}
	return world.ParseReport(w.T, &text)
}

func TestReconcileDoesNotFloodATopic(t *testing.T) {
	w, _ := published(t, nil)
	report := refusesToRepair(w, func(o *reconcile.Options) { o.MaxRepair = 2 }, "3 rows are missing", "--max-repair 2", "check them with --report first")
	if len(report) != 3 || slices.ContainsFunc(report, func(l world.Reported) bool { return l.Repaired }) {
		t.Errorf("the report is %+v", report)
	}
	refusesToRepair(w, func(o *reconcile.Options) { o.MaxRepair, o.Report = 2, nil }, "3 rows are missing")
	w.Commands().Repairs(3)
}

func TestReconcileRepairsOnceAtATime(t *testing.T) {
	w, _ := published(t, nil)
	lock := w.Postgres().Another()
	w.Postgres().On(lock, "SELECT pg_advisory_lock(hashtextextended('walferry recover "+w.Prefix+"', 0))")
	refusesToRepair(w, func(*reconcile.Options) {}, "another walferry recovers slot", "or repairs")
	if r := w.Commands().Reconciled(); r.Total.Missing != 3 { // which changes nothing
		t.Errorf("%+v", r)
	}
	w.Postgres().On(lock, "SELECT pg_advisory_unlock_all()")
	w.Commands().Repairs(3)
	w.Commands().Repairs(0)
}

// writing is an io.Writer of a function.
type writing func([]byte)

func (f writing) Write(b []byte) (int, error) {
	f(b)
	return len(b), nil
}

func TestReconcileGivesUpOnBrokersThatDoNotAcknowledge(t *testing.T) {
	w, _ := published(t, nil)
	_, kafka := w.ThroughProxies()
	_, err := reconcile.Run(t.Context(), reconcile.Options{
		DB: w.Open(), Repair: true, MaxRepair: 10, Memory: 1 << 20, Timeout: 2 * time.Second,
		Report: writing(func([]byte) { kafka.BlackHole() }), // after the first row that is published
	})
	if err == nil || !strings.Contains(err.Error(), "not acknowledged any event for 2s") {
		t.Errorf("%v", err)
	}
	t.Log(err)
	kafka.Heal()
	if r, _ := w.Commands().Reconcile(true); !r.Agree || r.Total.Repaired < 2 {
		t.Errorf("run again: %+v", r)
	}
}

// besideAnotherServer returns a world, and a function that leads the nth of its next connections to another server.
// That function's result reports whether there was such a connection.
func besideAnotherServer(t *testing.T) (_ *world.World, mislead func(nth int64) (wasMisled func() bool)) {
	w := world.New(t, world.Newest(t), nil)
	root, err := pgx.Connect(t.Context(), world.OwnPostgres(t, "14", servers.PostgresOptions{}).DSN("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = root.Close(context.Background()) }()
	w.Postgres().On(root, "CREATE DATABASE "+w.Prefix)
	other := net.JoinHostPort(root.Config().Host, fmt.Sprint(root.Config().Port))
	return w, func(nth int64) func() bool {
		var connections atomic.Int64
		w.DialPostgres = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if connections.Add(1) == nth {
				addr = other
			}
			return (&net.Dialer{}).DialContext(ctx, network, addr)
		}
		return func() bool { return connections.Load() >= nth }
	}
}

// Two hosts of one DSN may be two servers, in a failover.
func TestReconcileRefusesTwoServers(t *testing.T) {
	world.Parallel(t)
	w, mislead := besideAnotherServer(t)
	w.Postgres().ConfirmAll()
	mislead(1)
	refusesToRepair(w, func(*reconcile.Options) {}, "the tables were read from server", "but the slot from server", "run it again")
}

// The test does not know which connection has the snapshot, so it misleads one after the other.
func TestASurveyAndASettlementRefuseTwoServers(t *testing.T) {
	world.Parallel(t)
	w, mislead := besideAnotherServer(t)
	w.Start(w.Options("", zerolog.WarnLevel))
	for name, command := range map[string]func(resend.Options) error{
		"settle": func(o resend.Options) error { return resend.Settle(t.Context(), o) },
		"survey": func(o resend.Options) error {
			s, err := resend.Open(t.Context(), o)
			if err == nil {
				s.Close(t.Context())
			}
			return err
		},
	} {
		for nth := int64(1); ; nth++ {
			wasMisled := mislead(nth)
			err := command(resend.Options{DB: w.Open(), Timeout: time.Minute, Say: func(string) {}})
			if err != nil && strings.Contains(err.Error(), "the tables were read from server") {
				break
			}
			if !wasMisled() {
				t.Fatalf("%s has not noticed that its snapshot was from another server: %v", name, err)
			}
		}
	}
}

// Rows of one transaction are ordered by the command that wrote them, a number that whoever deletes them overwrites: the second
// time they come in another order.
func TestReconcileRepairsTheRightRowsWhileOthersAreDeleted(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	var want []string
	for _, id := range w.Kafka().PublishMostOf100() {
		want = append(want, "missing "+id)
	}
	w.Postgres().ConfirmAll()
	var report bytes.Buffer
	deleted := false
	r, err := reconcile.Run(t.Context(), reconcile.Options{
		DB: w.Open(), Repair: true, MaxRepair: 10, Report: &report, Memory: 1 << 20, Timeout: world.Patience,
		Progress: func(stage string, _, _ int64) {
			if stage == reconcile.StageTopics && !deleted {
				deleted = true
				w.Exec("DELETE FROM outbox WHERE id::int % 3 = 2")
			}
		},
	})
	if err != nil || r.Total.Repaired != 10 {
		t.Fatalf("%+v: %v", r, err)
	}
	slices.Sort(want)
	missed(t, found(world.ParseReport(t, &report)), want)
	seen := map[string]int{}
	w.EachRecord(func(k *kgo.Record) {
		seen[world.Header(k, "id")]++
		if got := world.Header(k, "id"); got != string(k.Value) {
			t.Errorf("%s has the payload %s", got, k.Value)
		}
	})
	for n := range 100 {
		if seen[fmt.Sprint(n)] != 1 {
			t.Errorf("%d was published %d times", n, seen[fmt.Sprint(n)])
		}
	}
}

// A question may take long, and a proxy may close the idle connection meanwhile.
func TestASurveySendsNothingThatItCannotRecord(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	w.Start(w.Options("", zerolog.WarnLevel))
	db := w.Open().Reopen(func(s *database.Settings) { s.Database.DSN += "&application_name=survey" })
	s, err := resend.Open(t.Context(), resend.Options{DB: db, Timeout: time.Minute, Say: func(string) {}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close(t.Context())
	w.Exec(`SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity
		WHERE datname = current_database() AND application_name = 'survey' AND state = 'idle'
		AND pid NOT IN (SELECT pid FROM pg_locks WHERE locktype = 'advisory')`)

	_, err = s.Send(t.Context(), nil, resend.Plan{Rows: 1})
	if err == nil || !strings.Contains(err.Error(), "the connection that records the result") {
		t.Errorf("got %v, want the loss of the connection", err)
	}
}

func TestReconcileNeedsNoConnectionToRefuseAnEntryWithoutTables(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	w.Cfg.Databases[0].Outbox = nil
	w.DialPostgres = func(context.Context, string, string) (net.Conn, error) { return nil, syscall.ECONNREFUSED }
	refusesToRepair(w, func(*reconcile.Options) {}, "no outbox table is configured")
}
