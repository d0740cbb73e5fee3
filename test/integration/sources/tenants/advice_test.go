package tenants

import (
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestAdviceForTooFewSlots(t *testing.T) {
	t.Parallel()
	const (
		occupy = "SELECT pg_create_physical_replication_slot('other')"
		free   = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots"
	)
	on := site.On(t, site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"max_replication_slots": "2"}}))
	s := &schemas{Deployment: &site.Deployment{Site: on, Source: site.WAL, Broker: brokers.Webhook(on)}}
	s.read("t_*.outbox")
	s.Exec(createSQL("t_a") + eventSQL("t_a", "a1"))
	s.Exec(occupy)
	for _, line := range []string{"init --backfill", "repair --yes --backfill"} {
		s.Do(1, line, "needs 2, and the server has 1", "raise max_replication_slots")
		if s.Query("SELECT count(*) FROM pg_publication") != "0" {
			t.Errorf("%s has created the publication", line)
		}
	}
	s.Exec(free)
	s.Do(0, "init --backfill")

	s.AwaitQuery("1", "SELECT count(*) FROM pg_replication_slots")
	s.Exec(free)
	s.Exec(occupy)
	s.Exec(eventSQL("t_a", "a2"))
	s.Do(1, "repair --yes", "raise max_replication_slots")
	s.Do(1, "recover", "raise max_replication_slots")
	s.Expect("a1")
	s.Exec(free)
	s.Do(0, "repair --yes")
	s.Expect("a1 a2")
}

func TestAdviceForTooFewWalsenders(t *testing.T) {
	t.Parallel()
	const advice = "raise max_wal_senders"
	s := newSchemas(site.On(t, site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"max_wal_senders": "2"}})), true)
	s.bridge.Stop()
	s.AwaitQuery("0", "SELECT count(*) FROM pg_stat_replication")
	cfg := s.Connect().Config()
	cfg.RuntimeParams["replication"] = "database"
	other, err := pgconn.ConnectConfig(t.Context(), &cfg.Config)
	s.Check(err)
	s.start()
	s.Do(1, "audit", advice)
	s.Do(1, "prune --keep 1d", advice)
	s.bridge.AwaitOutput(advice)
	s.Check(other.Close(t.Context()))
	s.AwaitDo(0, "audit")
}

func TestAdviceNamesWhatATenantLacks(t *testing.T) {
	t.Parallel()
	s := startSaaS(t, brokers.Webhook, "audit: true", "a", "b")
	s.as("app", "REVOKE ALL ON tenant_b.outbox FROM walferry; REVOKE USAGE ON SCHEMA tenant_b FROM walferry")
	s.Do(1, "audit", "verified up to")
	const usage = `GRANT USAGE ON SCHEMA "tenant_b"`
	const onTable = `GRANT SELECT, DELETE ON "tenant_b"."outbox"`
	s.Do(1, "prune --keep 1ms", usage+" and "+onTable)
	s.Do(1, "audit")
	s.AwaitDo(0, "status", "1 table not audited, and no other rows to verify")
	s.as("app", usage+" TO walferry;"+onTable+" TO walferry")
	s.Do(0, "prune --keep 1ms")
	s.wantRows("b", "0")

	s.bridge.Stop()
	s.Exec("DROP SCHEMA outbox_admin CASCADE")
	s.as("app", cloneSQL("c"))
	s.Do(1, "init", `only the owner of "tenant_c"."outbox"`)
	s.Exec("ALTER SCHEMA tenant_c OWNER TO walferry; ALTER TABLE tenant_c.outbox OWNER TO walferry")
	s.Do(1, "init", `only the owner of publication "walferry"`)
}
