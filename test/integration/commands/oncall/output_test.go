package oncall

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestARepairPrintsItsChangesAndOneStep(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{})
	s.lead().Stop()
	loseOneRow := func() {
		s.write("order")
		s.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE active")
		s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
	}
	for _, command := range []string{"repair --yes --admin-dsn " + s.DSN, "recover"} {
		loseOneRow()
		said := s.Do(0, command, "created slot", "published 1 row", "cannot publish deleted rows", "duplicates are possible", "start `walferry run`")
		if strings.Count(said, "\n") > 9 || strings.Count(said, "`walferry ") != 1 {
			t.Errorf("%s: got the following, want at most 9 lines, and one command:\n%s", command, said)
		}
	}
	loseOneRow()
	s.Do(64, "repair", "cannot publish deleted rows", "duplicates are possible", "add --yes") // the caveats precede the question
	s.Do(0, "recover --json", `"found 1 row in no topic"`, `"wrote the checkpoint, at `)
}

// outage is a deployment whose servers a test may stop. Its databases are called shop and billing.
type outage struct {
	*site.Site
	pg     *servers.PG
	broker *servers.NATSCluster
}

// newOutage takes more keys of the configuration.
func newOutage(t *testing.T, keys string) outage {
	t.Helper()
	pg := site.Postgres(t, servers.PostgresOptions{Password: secret})
	s := site.On(t, pg)
	broker, err := servers.NATS(t.Context(), servers.NATSOptions{})
	s.Check(err)
	t.Cleanup(func() { _ = broker.Close() })
	entry := func(name, dsn string) string {
		dsn = strings.Replace(dsn, "sslmode=disable", "sslmode=prefer", 1) // the default, which makes two attempts
		return fmt.Sprintf("{name: %s, dsn: '%s', slot: %[1]s, publication: p, outbox: [{table: outbox}]}", name, dsn)
	}
	s.Configure(fmt.Sprintf("databases: [%s, %s]\nsink: {nats: {url: '%s'}}\n%s",
		entry("shop", s.DSN), entry("billing", site.On(t, pg).DSN), broker.URL(), keys))
	s.Do(0, "init")
	return outage{s, pg, broker}
}

// checkOnce checks that each command fails, and prints the cause once and no second next step.
func (o outage) checkOnce(cause string) {
	o.T.Helper()
	var started []*site.Process
	for _, line := range []string{
		"status --database shop", "doctor", "reload", "repair --yes", "prune --keep 1d", "reconcile", "find 1", "dlq show", "dlq list", "dlq purge",
		"resume", "checkpoint list", "recover --database shop", "dlq retry --database shop", "settle --assume-delivered --database shop",
		"replay --from-table --database shop",
	} {
		started = append(started, o.Start(strings.Fields(line+" --timeout 10s")...))
	}
	for _, p := range started {
		p.Exit(1)
		said := p.Output()
		if got := strings.Count(said, cause); got != 1 || strings.Count(said, "\n  next ") > 1 {
			o.T.Errorf("%s: got the cause %d times, want it once, and one next step at most:\n%s", p.Cmd.Args[1:], got, said)
		}
	}
}

func TestAnErrorIsPrintedOnce(t *testing.T) {
	t.Parallel()
	const inPostgres = "state: {store: postgres}"
	t.Run("wrong password", func(t *testing.T) {
		t.Parallel()
		o := newOutage(t, inPostgres)
		p := o.Run()
		p.AwaitState("streaming")
		conn := o.Connect()
		for _, sql := range []string{
			"ALTER ROLE postgres PASSWORD 'another'",
			"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname IS NOT NULL AND pid <> pg_backend_pid()",
		} {
			_, err := conn.Exec(t.Context(), sql)
			o.Check(err)
		}
		p.AwaitState("waiting", "28P01")
		o.Env = []string{"SITE_ADMIN=" + p.Admin}
		o.checkOnce("28P01")
	})
	t.Run("Postgres is down", func(t *testing.T) {
		t.Parallel()
		o := newOutage(t, inPostgres)
		p := o.Run()
		p.AwaitState("streaming")
		o.Check(o.pg.Stop("immediate"))
		p.AwaitState("waiting", "connection refused")
		// An attempt that the stop has cut off has a second cause, which is rightly printed.
		site.Await(t, "an attempt after the stop", func() error {
			if last := fmt.Sprint(p.Status()["last_error"]); !strings.HasSuffix(last, "connection refused") || strings.Contains(last, "; ") {
				return errors.New(last)
			}
			return nil
		})
		o.Env = []string{"SITE_ADMIN=" + p.Admin}
		o.checkOnce("connection refused")
	})
	t.Run("the broker is down", func(t *testing.T) {
		t.Parallel()
		o := newOutage(t, "")
		o.Check(o.broker.Kill())
		o.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'placed', '1')")
		p := o.Run()
		p.AwaitState("waiting", "connection refused")
		o.Env = []string{"SITE_ADMIN=" + p.Admin}
		o.checkOnce("connection refused")
	})
}

func TestARepairAsksForNoChoiceIfTheBrokerHasAllRows(t *testing.T) {
	t.Parallel()
	o := newOutage(t, "state: {store: postgres}")
	p := o.Run()
	p.AwaitState("streaming")
	o.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'placed', '1')")
	o.Do(0, "reconcile --database shop")
	p.Stop()
	o.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE active")
	o.Exec("SELECT pg_drop_replication_slot('shop')")
	o.Exec("DROP SCHEMA walferry_state CASCADE")
	o.Do(0, "repair --yes --database shop", "no row will be published")
	o.Run().AwaitState("streaming")
	o.Do(0, "reconcile --database shop")
}
