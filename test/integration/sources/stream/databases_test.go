package stream

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// One process, two databases of one server: what stops the one leaves the other alone.
func TestADatabaseThatFailsLeavesTheOtherAlone(t *testing.T) {
	world.Parallel(t)
	admin := world.Newest(t)
	fine := world.New(t, admin, nil)
	broken := world.New(t, admin, func(c *config.Config) { c.Databases[0].Name = "broken" })
	broken.Exec("DROP PUBLICATION walferry")
	addr := world.FreeAddr(t)
	var databases strings.Builder
	for _, w := range []*world.World{fine, broken} {
		db := w.Cfg.Databases[0]
		fmt.Fprintf(&databases, "  - {name: %s, dsn: %q, slot: %s, publication: walferry, outbox: [{table: outbox, topic: %q}]}\n",
			db.Name, db.DSN.Reveal(), db.Slot, db.Outbox[0].Topic)
	}
	c := world.Walferry(t, "run", "--config", world.WriteFile(t, fmt.Sprintf("databases:\n%skafka: {brokers: %q}\nadmin: {listen: %q}\nlog: {format: json}\n",
		&databases, strings.Join(world.SharedKafka(), ","), addr)))

	world.Await(t, "one database to fail and the other to stream", func() error {
		status, body := site.Get("http://" + addr + "/readyz")
		ready, failed := "shop ready role=leader\n", "broken not ready: failed: publication \"walferry\" does not exist\n"
		if status != 503 || body != ready+failed {
			return fmt.Errorf("/readyz answers %d: %s", status, body)
		}
		return nil
	})
	fine.Insert("k", `{"n": 1}`)
	fine.AwaitCaughtUp()
	if got := len(fine.Records()); got != 1 {
		t.Errorf("%d records of the database that is fine, want 1", got)
	}
	if status, body := site.Get("http://" + addr + "/healthz"); status != 200 || body != "ok\n" {
		t.Errorf("/healthz answers %d: %s", status, body)
	}

	if err := c.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	_, stderr := c.Exit(bridge.Fatal.ExitCode())
	last := stderr[strings.LastIndex(strings.TrimSpace(stderr), "\n")+1:]
	if !strings.HasPrefix(last, "walferry: database broken: ") || !strings.Contains(last, "walferry repair") {
		t.Errorf("the process ends with %q, want the error of the database that failed, with its hint", last)
	}
	if got := len(c.LogLines("stopped")); got != 1 {
		t.Errorf("%d log lines of bridges that stopped by themselves, want 1", got)
	}
	fine.DrainAll()
	if got := len(fine.Records()); got != 1 {
		t.Errorf("%d records after the next run, want 1: the process has drained", got)
	}
}

// While a failover is under way no host may be the primary; that passes.
func TestAReadOnlyServerIsWaitedFor(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), func(c *config.Config) {
		db := &c.Databases[0]
		db.DSN = config.Secret(db.DSN.Reveal() + "&target_session_attrs=read-write")
	})
	w.Exec("ALTER DATABASE " + w.Prefix + " SET default_transaction_read_only = on")
	r := w.Run("")
	r.AwaitState(monitor.Waiting)
	if s := r.Bridge.Status(); !strings.Contains(s.LastError, "read only connection") {
		t.Errorf("the last error is %q", s.LastError)
	}
	w.Exec("ALTER DATABASE " + w.Prefix + " RESET default_transaction_read_only")
	r.AwaitState(monitor.Streaming)
	r.Drain()
}
