package tenants

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/natsclient"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// startSaaS runs a bridge that has delivered one event of each tenant, such as a1.
func startSaaS(t *testing.T, broker func(*site.Site) site.Broker, keys string, tenants ...string) *saas {
	s := newSaaS(t, servers.NewestPostgres, broker, keys)
	s.installTrigger()
	for _, name := range tenants {
		s.as("app", cloneSQL(name)+"GRANT DELETE ON tenant_"+name+".outbox TO walferry")
	}
	s.init()
	s.stream()
	for _, name := range tenants {
		s.as("app", emitSQL(name, name+"1"))
	}
	s.CaughtUp()
	return s
}

// A repair reads JetStream back, but not a webhook.
func withBothRepairs(t *testing.T, test func(t *testing.T, broker func(*site.Site) site.Broker, readable bool)) {
	t.Parallel()
	t.Run("nats", func(t *testing.T) { test(t, brokers.JetStream, true) })
	t.Run("webhook", func(t *testing.T) { test(t, brokers.Webhook, false) })
}

func (s *saas) wantRows(tenant, want string) {
	s.T.Helper()
	if got := s.Query("SELECT count(*) FROM tenant_" + tenant + ".outbox"); got != want {
		s.T.Fatalf("tenant %s has %s rows, want %s:\n%s", tenant, got, want, s.Said())
	}
}

func TestCommandsContinueWithoutAnUnfitMatch(t *testing.T) {
	withBothRepairs(t, func(t *testing.T, broker func(*site.Site) site.Broker, readable bool) {
		s := newSaaS(t, servers.NewestPostgres, broker, "audit: true")
		for _, name := range []string{"a", "b"} {
			s.as("app", fmt.Sprintf(`CREATE SCHEMA tenant_%s; SET search_path = tenant_%[1]s;
				CREATE TABLE outbox (LIKE template.outbox INCLUDING DEFAULTS) PARTITION BY LIST (aggregateid);
				CREATE TABLE part (LIKE outbox INCLUDING DEFAULTS); INSERT INTO part (aggregateid, payload) VALUES ('%[1]s', '"%[1]s1"')`, name))
		}
		s.init()
		s.stream()
		s.as("app", "ALTER TABLE tenant_a.outbox ATTACH PARTITION tenant_a.part DEFAULT; ALTER TABLE tenant_b.outbox ATTACH PARTITION tenant_b.part DEFAULT")
		s.Do(68, "audit", "2 unsent rows")
		prune := "prune --keep 1ms --admin-dsn " + s.DSNOf("dba")

		s.as("app", "ALTER TABLE tenant_a.outbox RENAME payload TO body")
		const report = `no column "payload"`
		s.Do(1, "repair --yes", report, "published 1 row")
		s.Expect("b1")
		s.Do(68, "audit", report, "1 unsent row")
		if readable {
			s.Do(1, "reconcile", report, s.Topic(), "UNKNOWN")
		}
		s.Do(0, "find "+s.Query("SELECT id FROM tenant_b.outbox"), report, "tenant_b.outbox")
		s.Do(1, "replay --from-table --in-place", report)
		s.Do(1, "settle --assume-delivered", report, "rows of 1 table")
		s.Do(1, prune, report)
		s.wantRows("b", "0")

		s.as("app", "ALTER TABLE tenant_a.outbox RENAME body TO payload; REVOKE USAGE ON SCHEMA tenant_a FROM walferry")
		const grant = `GRANT USAGE ON SCHEMA "tenant_a" TO "walferry"; GRANT SELECT ON "tenant_a"."outbox" TO "walferry";`
		s.Do(1, "repair --yes", "skipped tenant_a.outbox", grant)
		s.as("app", grant)
		s.Do(0, prune)
		s.wantRows("a", "1")
		s.Do(0, "repair --yes", "published 1 row")
		s.Expect("a1 b1 b1")
	})
}

func TestAnUnfinishedMigrationHoldsUpNobody(t *testing.T) {
	t.Parallel()
	s := startSaaS(t, brokers.JetStream, "audit: true, keep: 1m", "b")
	s.as("app", cloneSQL("a")+"ALTER TABLE tenant_a.outbox DROP payload")
	s.Do(1, "audit", "tenant_a.outbox is not audited")
	s.as("app", emitSQL("b", "b2"))
	s.AwaitQuery("0", "SELECT count(*) FROM tenant_b.outbox")
	s.Do(0, "status")
	s.bridge.Stop()
	if strings.Contains(s.bridge.Output(), "repeated later") {
		t.Errorf("the audit or keep has failed:\n%s", s.bridge.Output())
	}

	s.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE active")
	s.as("app", emitSQL("b", "b3"))
	s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
	s.as("app", "ALTER TABLE tenant_b.outbox RENAME payload TO body;"+cloneSQL("c"))
	s.Do(1, "repair --yes", `"tenant_b"."outbox" has no column`) // a recovery must not pass its row
	s.as("app", "ALTER TABLE tenant_b.outbox RENAME body TO payload")
	s.Do(0, "repair --yes")
	s.Expect("b1 b2 b3")
}

func TestASkippedMatchStaysInDoubtAfterALoss(t *testing.T) {
	t.Parallel()
	s := startSaaS(t, brokers.JetStream, "audit: true", "a", "b")
	s.bridge.Stop()
	js := natsclient.Connect(t, s.Broker.Address())
	stream, err := js.StreamNameBySubject(t.Context(), s.Topic())
	s.Check(err)
	s.Check(js.DeleteStream(t.Context(), stream))
	s.init()
	s.stream()

	s.as("app", "REVOKE SELECT ON tenant_a.outbox FROM walferry")
	s.Do(1, "repair --yes", "skipped tenant_a.outbox", "published 1 row")
	s.Do(1, "repair --yes", "skipped tenant_a.outbox") // it replaces the first result
	s.as("app", "GRANT SELECT ON tenant_a.outbox TO walferry")
	s.Do(0, "prune --keep 1ms")
	s.wantRows("a", "1")
	s.wantRows("b", "0")
	s.Do(0, "repair --yes", "published 1 row")
	s.Do(0, "prune --keep 1ms")
	s.wantRows("a", "0")
}

// during commits a migration once a command waits for its lock. So the command has found the table before.
func (s *saas) during(line, migration string) *site.Process {
	s.T.Helper()
	conn := s.Connect()
	_, err := conn.Exec(s.T.Context(), "SET ROLE app; BEGIN; "+migration)
	s.Check(err)
	p := s.Start(strings.Fields(line)...)
	site.Await(s.T, line+" to wait for the migration", func() error {
		if p.Ended() {
			s.T.Fatalf("%s has ended before the migration:\n%s", line, p.Output())
		}
		if s.Query("SELECT count(*) FROM pg_locks WHERE locktype = 'relation' AND NOT granted") == "0" {
			return fmt.Errorf("it has printed %q", p.Output())
		}
		return nil
	})
	_, err = conn.Exec(s.T.Context(), "COMMIT")
	s.Check(err)
	return p
}

func TestCommandsSkipAMatchThatIsDroppedMeanwhile(t *testing.T) {
	withBothRepairs(t, func(t *testing.T, broker func(*site.Site) site.Broker, readable bool) {
		s := startSaaS(t, broker, "audit: true", "a", "b", "c", "d", "e", "f", "g", "h", "z")
		lines := []string{"doctor", "audit", "repair --yes", "find " + s.Query("SELECT id FROM tenant_z.outbox"), "replay --from-table --in-place", "settle --assume-delivered"}
		if readable {
			lines = append(lines, "reconcile")
		}
		for i, line := range append(lines, "prune --keep 1ms") {
			p := s.during(line, fmt.Sprintf("DROP SCHEMA tenant_%c CASCADE", 'a'+i))
			if code := p.Wait(); code != 0 {
				t.Errorf("%s: got exit code %d, want 0:\n%s", line, code, p.Output())
			}
		}
		s.wantRows("z", "0")
	})
}

func TestARenamedMatchOrANamedTableIsNotSkipped(t *testing.T) {
	t.Parallel()
	s := startSaaS(t, brokers.JetStream, "audit: false", "a", "b")
	s.bridge.Stop()
	const replay = "replay --from-table --in-place"
	s.during(replay, "LOCK tenant_a.outbox; ALTER SCHEMA tenant_a RENAME TO tenant_c").Exit(0)
	s.Expect("a1 b1 a1 b1")
	s.configure("tenant_b.outbox", "audit: false")
	s.during(replay, "DROP SCHEMA tenant_b CASCADE").Exit(1, "tenant_b")
}

func TestCommandsRightAfterASignUp(t *testing.T) {
	t.Parallel()
	s := startSaaS(t, brokers.Webhook, "audit: true", "a")
	for i, line := range []string{"audit", "repair --yes", "prune --keep 1ms"} {
		s.as("app", cloneSQL(fmt.Sprint(i)))
		s.Do(0, line)
	}
	s.wantRows("a", "0")
}
