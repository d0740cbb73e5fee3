package audit

import (
	"fmt"
	"testing"

	"github.com/walferry/walferry/internal/testkit/natsclient"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestHarmlessChangesAreNoAlarm(t *testing.T) {
	with(t, allSources, func(s *shop) {
		s.Exec("ALTER DATABASE " + s.Name + " SET timezone = 'Asia/Kathmandu'; ALTER DATABASE " + s.Name + " SET datestyle = 'German'")
		s.create("")
		s.start()
		for h := range 5 {
			s.send(2, h)
		}
		s.Exec(`INSERT INTO outbox (at, payload) VALUES ('infinity', NULL), ('0044-03-15 BC', '""'),
			('20000-01-01', (SELECT to_json(string_agg(md5(n::text) || 'é', '')) FROM generate_series(1, 1000) n))`)
		for _, step := range []struct {
			sql  string
			want verdict
		}{
			{"VACUUM FULL outbox", verdict{Verified: 13}},
			{"UPDATE outbox SET type = 'not published', payload = payload", verdict{Verified: 13}},
			{"ALTER TABLE outbox ALTER id TYPE text", verdict{Verified: 13}},
			{"DELETE FROM outbox WHERE seq = 1", verdict{Verified: 11, Unknown: 1}},
			{"UPDATE outbox SET at = " + hour(2) + " WHERE seq = 3", verdict{Verified: 7, Unknown: 5}},
			{"INSERT INTO outbox (at) VALUES (NULL)", verdict{Verified: 7, Unknown: 6}},
			{"UPDATE outbox SET at = " + hour(3) + " WHERE at IS NULL", verdict{Verified: 5, Unknown: 8}},
			{"ALTER TABLE outbox ALTER payload TYPE jsonb; ALTER TABLE outbox ALTER payload TYPE json", verdict{Verified: 5, Unknown: 8, Changed: 5}},
			{"ALTER TABLE outbox ALTER at TYPE timestamp, ALTER id TYPE text USING upper(id)", verdict{Unknown: 13}},
			{insert("outbox", 2, 15), verdict{Verified: 2, Unknown: 13}},
		} {
			s.T.Log(step.sql)
			s.awaitBridge()
			s.Exec(step.sql)
			s.awaitBridge()
			s.expect(step.want)
		}
		s.Do(0, "prune --keep 1d --dry-run")
	})
}

func TestALateCommitIsVerified(t *testing.T) {
	t.Parallel()
	pg := site.Postgres(t, servers.PostgresOptions{}) // its open transaction would hold up the other tests
	for _, source := range allSources {
		s := newShop(site.On(t, pg), source)
		s.create("")
		s.start()
		late := s.Connect()
		_, err := late.Exec(t.Context(), "BEGIN;"+insert("outbox", 1, 5))
		s.Check(err)
		s.send(2, 5)
		s.expect(verdict{Verified: 2})
		_, err = late.Exec(t.Context(), "COMMIT")
		s.Check(err)
		s.awaitBridge()
		s.expect(verdict{Verified: 3})
	}
}

func TestKillsAndPrunesUnderLoadLeaveAllVerified(t *testing.T) {
	with(t, allSources, func(s *shop) {
		if s.Source.Polls {
			s.Source.Keys.Database = "source: poll, poll: {interval: 20ms, lease: 1s}"
		}
		s.SetUp(audited) // the id is a UUIDv7
		s.stream()
		load := s.Load(site.InsertOutbox, 200)
		for range 3 {
			site.AwaitMore(s.bridge)
			s.Do(0, "prune --keep 200ms")
			s.audit(0)
			s.bridge.Kill()
			s.stream()
		}
		load.Prove(s.Payloads)
		s.Write("a1")
		s.awaitBridge()
		if got := s.audit(0); got.Unknown > 0 || s.Query("SELECT count(*) = $1 FROM outbox", got.Verified) != "true" {
			s.T.Errorf("got %+v, want all rows verified", got)
		}
	})
}

func TestARepeatedMarkCountsOnce(t *testing.T) {
	t.Parallel()
	s := newShop(site.On(t, site.Postgres(t, servers.PostgresOptions{})), site.Marking)
	s.Source.Keys.Database = "source: poll, poll: {interval: 20ms, lease: 1s}"
	s.create("")
	s.SetUp(audited, timed)
	s.Exec(insert("outbox", 3, 5))
	service := s.Connect()
	_, err := service.Exec(t.Context(), "BEGIN; SELECT FROM outbox WHERE seq = 2 FOR UPDATE")
	s.Check(err)
	s.stream()
	s.AwaitQuery("2", "SELECT count(*) FROM outbox WHERE status = 'sent'")
	s.bridge.Kill()
	s.expect(verdict{Verified: 2})
	s.Check(service.Close(t.Context()))
	s.stream()
	s.awaitBridge()
	s.expect(verdict{Verified: 3})
}

func TestRowsThatAreNotDueOrPendingAgain(t *testing.T) {
	with(t, onMarking, func(s *shop) {
		s.Source.Keys.Table = "progress: {by: status, where: 'type IS NULL'}"
		s.create("")
		s.start()
		s.send(2, 7)
		s.Exec("INSERT INTO outbox (at, type) VALUES (" + hour(5) + ", 'later')")
		s.expect(verdict{Verified: 2})
		s.Exec("UPDATE outbox SET type = NULL, status = 'pending' WHERE seq > 1")
		s.awaitBridge()
		s.expect(verdict{Verified: 1, Unknown: 2})
	})
}

func TestRowsThatTheSlotDoesNotShowAreUnknown(t *testing.T) {
	t.Parallel()
	t.Run("time", func(t *testing.T) {
		with(t, onWAL, func(s *shop) {
			s.create("")
			s.Exec("CREATE PUBLICATION p FOR TABLE outbox (id, aggregatetype, aggregateid, payload) WITH (publish = 'insert')")
			s.start()
			s.send(2, 5)
			s.expect(verdict{Unknown: 2})
			s.pruneUntil("0")
		})
	})
	t.Run("origin", func(t *testing.T) {
		with(t, onWAL, func(s *shop) {
			s.create("")
			s.start(site.Keys{Database: "skip_replicated: true"})
			s.Exec("SELECT pg_replication_origin_create($1)", s.Name)
			s.Exec("SELECT pg_replication_origin_session_setup('" + s.Name + "');" + insert("outbox", 2, 5))
			s.send(1, 7)
			s.expect(verdict{Verified: 1, Unknown: 2})
		})
	})
}

func TestATableMayHaveAnotherNameForAWhile(t *testing.T) {
	t.Parallel()
	for _, table := range []string{"outbox", "outbox*"} {
		s := newShop(site.New(t), site.WAL)
		s.create("")
		s.Configure(fmt.Sprintf("databases: [{name: $NAME, dsn: '$DSN', %s, audit: true, outbox: [{table: '%s', time_column: at}]}]\nsink: {%s}",
			s.Source.Keys.Database, table, s.Broker.Keys().Sink))
		s.Exec("CREATE PUBLICATION p FOR ALL TABLES WITH (publish = 'insert')")
		s.Do(0, "init")
		s.stream()
		s.send(2, 5)
		s.expect(verdict{Verified: 2})
		s.Exec("ALTER TABLE outbox RENAME TO outbox_tmp;" + insert("outbox_tmp", 3, 5) + "ALTER TABLE outbox_tmp RENAME TO outbox")
		s.awaitBridge()
		s.expect(verdict{Verified: 5})
	}
}

func TestAPartitionMayLeaveAndReturn(t *testing.T) {
	with(t, onWAL, func(s *shop) {
		s.create("seq")
		s.start()
		s.send(2, 5)
		s.pruneUntil("0")
		s.send(3, 5)
		s.Exec("ALTER TABLE outbox DETACH PARTITION rest")
		s.expect(verdict{})
		s.Exec("ALTER TABLE outbox ATTACH PARTITION rest DEFAULT")
		s.expect(verdict{Unknown: 3})
		s.Do(0, "audit", "table public.outbox has 3 unknown rows from 2020-01-01 05:30 to 2020-01-01 05:31 UTC")
	})
}

func TestBackfillAndRecoveryCorrectTheTotals(t *testing.T) {
	with(t, onWAL, func(s *shop) {
		s.create("")
		s.Exec(insert("outbox", 2, 5))
		s.Use(audited, timed)
		s.Do(0, "init --backfill", `no index begins with column "at"`)
		s.stream()
		s.send(1, 5)
		s.AwaitDo(0, "status", "not audited", `CREATE INDEX CONCURRENTLY ON "public"."outbox" ("at");`)
		s.expect(verdict{Verified: 3})

		s.bridge.Stop()
		s.Exec(insert("outbox", 2, 5) + insert("outbox", 2, 7))
		s.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", s.Name)
		s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
		s.Do(0, "recover")
		s.stream()
		s.send(1, 7)
		s.expect(verdict{Verified: 8})
	})
}

func TestALossAtTheBrokerWithdrawsTheTotals(t *testing.T) {
	with(t, allSources, func(s *shop) {
		s.create("")
		s.start()
		s.send(3, 5)
		s.expect(verdict{Verified: 3})
		s.bridge.Stop()
		s.deleteEvents()
		s.Do(0, "init")
		s.stream()
		s.AwaitDo(0, "audit", "unknown for 3 rows")
		s.Do(0, "reconcile --repair", "3 rows are published now")
		s.expect(verdict{Verified: 3})
	})
}

func (s *shop) deleteEvents() {
	js := natsclient.Connect(s.T, s.Broker.Address())
	stream, err := js.StreamNameBySubject(s.T.Context(), s.Topic())
	s.Check(err)
	s.Check(js.DeleteStream(s.T.Context(), stream))
}
