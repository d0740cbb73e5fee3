package rights

import (
	"strings"
	"testing"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestDropLeavesOnlyASlotThatWasNeverAdopted(t *testing.T) {
	t.Parallel()
	const slots = "SELECT coalesce(string_agg(slot_name, ' '), 'none') FROM pg_replication_slots"
	nothing := func(*site.Site) {}
	for name, c := range map[string]struct {
		slot    string
		broker  func(*site.Site) site.Broker
		prepare func(*site.Site)
		stays   bool
	}{
		"imported":                  {"debezium", brokers.Kafka, nothing, true},
		"with the state in a table": {"debezium", brokers.Webhook, nothing, true},
		"named after walferry":      {"walferry_shop", brokers.Kafka, nothing, false},
		"adopted": {"debezium", brokers.Kafka, func(s *site.Site) {
			bridge := s.Run("--adopt-slot")
			bridge.AwaitState("streaming")
			bridge.Stop()
			s.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE active")
		}, false},
		"adopted by init": {"debezium", brokers.Kafka, func(s *site.Site) { // it has no statistics, as after a crash
			s.Do(0, "init", "adopted the existing slot debezium")
			s.Exec("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name <> 'debezium'")
		}, false},
		"its state is lost": {"events", brokers.Webhook, func(s *site.Site) {
			s.Exec("SELECT pg_drop_replication_slot('events'); DROP PUBLICATION p")
			s.Do(0, "init")
			s.Exec("DROP SCHEMA walferry_state CASCADE")
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := site.On(t, site.Postgres(t, servers.PostgresOptions{}))
			s.Exec("CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text, aggregateid text, payload json); CREATE PUBLICATION p FOR TABLE outbox")
			s.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", c.slot)
			(&site.Deployment{Site: s, Broker: c.broker(s)}).Use(site.Keys{Database: "publication: p, slot: " + c.slot, Table: "external: true"})
			c.prepare(s)
			s.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", c.slot+"_retain")
			lines := strings.Split(strings.TrimSpace(s.Do(0, "drop --tables --yes")), "\n")
			if c.stays {
				last := lines[len(lines)-1]
				isNamed := strings.Contains(last, c.slot+" stays") && !strings.Contains(last, "SELECT")
				if got := s.Query(slots); got != c.slot || !isNamed {
					t.Fatalf("got the slots %s, want %s, and its name without SQL in the last line: %s", got, c.slot, last)
				}
				s.Exec("SELECT pg_drop_replication_slot($1)", c.slot)
			}
			if got := s.Query(slots); got != "none" {
				t.Errorf("got the slots %s, want none", got)
			}
		})
	}
}

func TestDropRefusesWhileAnotherProgramReadsTheSlot(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	s.Exec("CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text, aggregateid text, payload json); CREATE PUBLICATION p FOR TABLE outbox")
	s.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", s.Name)
	reader, err := pgconn.Connect(t.Context(), s.DSN+"&replication=database")
	s.Check(err)
	defer reader.Close(t.Context())
	options := pglogrepl.StartReplicationOptions{PluginArgs: []string{"proto_version '1'", "publication_names 'p'"}}
	s.Check(pglogrepl.StartReplication(t.Context(), reader, s.Name, 0, options))
	(&site.Deployment{Site: s, Source: site.WAL, Broker: brokers.Webhook(s)}).Use()
	s.Do(1, "drop --tables --yes", "is in use")
	s.AwaitQuery("0", "SELECT count(*) FROM outbox")
}
