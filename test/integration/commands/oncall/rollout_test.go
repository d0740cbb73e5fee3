package oncall

import (
	"fmt"
	"net/http"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func awaitReady(p *site.Process) {
	p.T.Helper()
	site.Await(p.T, "readiness", func() error {
		if code, body := p.Get("/readyz"); code != http.StatusOK {
			return fmt.Errorf("got %d: %s", code, body)
		}
		return nil
	})
}

// An orchestrator ends the leader as soon as a new instance is ready.
func TestAStandbyIsReadyOnlyIfItCouldPublish(t *testing.T) {
	t.Parallel()
	const inPostgres = "state: {store: postgres}"
	for name, c := range map[string]struct {
		source      site.Source
		good, wrong string // top-level keys
		wrongBroker bool
	}{
		"a wrong broker":               {source: site.WAL, wrongBroker: true},
		"a wrong broker, with polling": {source: site.Polling, good: inPostgres, wrong: inPostgres, wrongBroker: true},
		"another store":                {source: site.WAL, wrong: inPostgres},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := site.New(t)
			broker := brokers.JetStream(s)
			configure := func(url, keys string) {
				s.Configure(fmt.Sprintf("databases: [{name: shop, dsn: '$DSN', %s, outbox: [{table: outbox}]}]\nsink: {nats: {url: '%s'}}\n%s", c.source.Keys.Database, url, keys))
			}
			configure(broker.Address(), c.good)
			s.Do(0, "init")
			s.Run().AwaitState("streaming")
			awaitReady(s.Run())

			url := broker.Address()
			if c.wrongBroker {
				url = "nats://" + servers.HeldAddr(t)
			}
			configure(url, c.wrong)
			next := s.Run()
			next.AwaitState("standby")
			if code, body := next.Get("/readyz"); code != http.StatusServiceUnavailable {
				t.Fatalf("got %d: %s, want 503", code, body)
			}
			next.AwaitOutput("not ready, because this instance could not publish")
			awaitText(t, next, "/status", "it could not publish: ")

			configure(broker.Address(), c.good)
			next.Reload("applied")
			awaitReady(next)
		})
	}
}

func TestAStandbyStaysReadyWhileTheBrokerIsAway(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	broker, _ := brokers.BreakableJetStream(s)
	d := &site.Deployment{Site: s, Source: site.WAL, Broker: broker}
	d.SetUp()
	d.Run().AwaitState("streaming")
	standby := d.Run()
	awaitReady(standby)
	brokers.Freeze(s, broker)
	d.Write("a1")
	site.Await(t, "the stall", func() error {
		status := standby.AwaitStatus()
		progress, _ := status["progress"].(map[string]any)
		if status["ready"] != true {
			t.Fatalf("got %v, want the standby ready", status)
		}
		if progress["verdict"] != "stalled" {
			return fmt.Errorf("got %v", progress["verdict"])
		}
		return nil
	})
}

// This standby has never seen an event move, so it has no verdict yet when it fails to take over.
func TestAStandbyStaysReadyBeforeItsFirstVerdict(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	broker := brokers.JetStream(s)
	d := &site.Deployment{Site: s, Source: site.WAL, Broker: broker}
	d.SetUp()
	leader := d.Run()
	leader.AwaitState("streaming")
	leader.Signal(syscall.SIGSTOP)
	d.Write("a1")
	standby := d.Run()
	awaitReady(standby)

	brokers.Freeze(s, broker)
	leader.Signal(syscall.SIGKILL)
	if status := standby.AwaitState("waiting"); status["ready"] != true {
		t.Errorf("got %v, want the standby ready", status)
	}
}

// Prometheus' increase does not see the first value of a series.
func TestCountersStartAtZero(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("")
		d.Run().AwaitState("streaming")
		standby := d.Run()
		standby.AwaitState("standby")
		series := []string{
			fmt.Sprintf(`walferry_rows_ignored_total{database=%q}`, d.Name),
			fmt.Sprintf(`walferry_rows_changed_by_others_total{database=%q}`, d.Name),
		}
		for _, class := range []string{"retry", "poison", "fatal", "slot_lost", "gap"} {
			series = append(series, fmt.Sprintf(`walferry_session_restarts_total{class=%q,database=%q}`, class, d.Name))
		}
		for _, name := range series {
			if got := standby.Metric(name); got != "0" {
				d.T.Errorf("%s: got %q, want 0", name, got)
			}
		}
	}, marked)
}
