package tenants

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestEachCommandSkipsEachKindOfUnfitMatch(t *testing.T) {
	const alter = "ALTER TABLE tenant_b.outbox "
	for name, c := range map[string]struct{ keys, spoil, fix string }{
		"column":       {"audit: true", alter + "RENAME payload TO body", alter + "RENAME body TO payload"},
		"grant":        {"audit: true", "REVOKE SELECT ON tenant_b.outbox FROM walferry", "GRANT SELECT ON tenant_b.outbox TO walferry"},
		"schema":       {"audit: false", "REVOKE USAGE ON SCHEMA tenant_b FROM walferry", "GRANT USAGE ON SCHEMA tenant_b TO walferry"},
		"row security": {"audit: true", alter + "ENABLE ROW LEVEL SECURITY", alter + "DISABLE ROW LEVEL SECURITY"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startSaaS(t, brokers.JetStream, c.keys, "a")
			s.Exec("ALTER EVENT TRIGGER publish_outbox DISABLE; SET ROLE app;" + cloneSQL("b") + emitSQL("b", "b1") +
				"RESET ROLE; SELECT outbox_admin.publish('tenant_b.outbox');" + c.spoil)
			lines := []string{"repair --yes", "reconcile", "replay --from-table --to stdout", "settle --assume-delivered", "prune --keep 1ms"}
			if c.keys == "audit: true" {
				lines = append(lines, "audit")
			}
			for _, line := range lines {
				s.Do(1, line, "tenant_b")
			}
			s.wantRows("a", "0")

			s.Exec(c.fix)
			s.wantKept("b", "b1")
			s.Do(0, "repair --yes", "published 1 row")
			s.Expect("a1 b1")
		})
	}
}

func TestARoleWithoutSelectStreams(t *testing.T) {
	t.Parallel()
	s := newSaaS(t, servers.NewestPostgres, brokers.JetStream, "audit: false")
	s.as("app", cloneSQL("a"))
	s.init()
	s.as("app", "REVOKE ALL ON tenant_a.outbox FROM walferry;"+emitSQL("a", "a1"))
	s.Do(0, "init")
	s.stream()
	s.Expect("a1")
	s.configure("tenant_*.outbox", "audit: false, shutdown_grace: 7s")
	s.bridge.Reload("applied")
	s.Do(0, "prune --keep 1ms --admin-dsn "+s.DSNOf("dba"))
	s.wantRows("a", "0")
}

func TestANewTenantAfterAWraparound(t *testing.T) {
	for keys, kept := range map[string]string{"audit: false": "2", "audit: true": "0"} {
		t.Run(keys, func(t *testing.T) {
			t.Parallel()
			pg := site.PostgresOf(t, "15", servers.PostgresOptions{})
			if err := pg.WrapAround(t.Context()); err != nil {
				t.Fatal(err)
			}
			s := saasOn(t, pg, brokers.Webhook, keys)
			s.installTrigger()
			s.init()
			s.stream()
			s.as("app", cloneSQL("a")+emitSQL("a", "a1"))
			s.Do(0, "prune --keep 1ms")
			s.as("app", emitSQL("a", "a2"))
			s.Do(0, "prune --keep 1ms")
			s.wantRows("a", kept)
			if kept == "0" {
				return
			}
			s.Do(0, "prune --keep 1ms", "wraparound", "audit: true")
			s.Do(0, "settle --assume-delivered")
			s.as("app", emitSQL("a", "a3"))
			s.Do(0, "prune --keep 1ms")
			s.wantRows("a", "0")
		})
	}
}
