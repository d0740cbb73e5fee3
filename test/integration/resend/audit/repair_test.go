package audit

import (
	"flag"
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/natsclient"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var deliveredRows = flag.Int("rows", 2000, "how many rows are delivered before a repair")

const erased = "may have been changed or erased"

// alone returns a site on a server of its own, so that no transaction of another test delays the streak.
func alone(t *testing.T) *site.Site { return site.On(t, site.Postgres(t, servers.PostgresOptions{})) }

// markUnsent inserts rows of hour 5 as another program might: marked as sent.
func (s *shop) markUnsent(rows int) {
	s.Exec(fmt.Sprintf("INSERT INTO outbox (at, status) SELECT %s, 'sent' FROM generate_series(1, %d)", hour(5), rows))
}

func TestARepairSendsOnlyTheMissingRows(t *testing.T) {
	t.Parallel()
	const spread = "timestamptz '2020-01-01Z' + n % 1000 * interval '10 min'" // over a week, so that periods are merged
	for name, c := range map[string]struct {
		source  site.Source
		key     string
		missing int
		sql     string
	}{
		"marked": {site.Marking, "", 1, "INSERT INTO outbox (at, status, payload) VALUES (" + hour(5) + `, 'sent', '"missing"')`},
		"attached": {site.WAL, "seq", 1000, staged +
			`INSERT INTO part (seq, payload, at) SELECT -n, '"missing"', ` + spread + " FROM generate_series(1, 1000) n;" +
			"ALTER TABLE outbox ATTACH PARTITION part FOR VALUES FROM (-1000) TO (0)"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			at := alone(t)
			endpoint := brokers.NewEndpoint(at, nil)
			endpoint.Options = ", batch: 500"
			s := &shop{Deployment: &site.Deployment{Site: at, Source: c.source, Broker: endpoint}}
			s.create(c.key)
			if c.source.Polls {
				s.Exec("CREATE INDEX ON outbox (seq) WHERE status = 'pending'")
			}
			s.start()
			s.Exec("INSERT INTO outbox (aggregateid, at) SELECT n, "+spread+" FROM generate_series(1, $1::int) n", *deliveredRows)
			s.awaitBridge()
			s.expect(verdict{Verified: *deliveredRows})
			before := len(endpoint.Events())

			s.Exec(c.sql)
			s.expectUnsent(c.missing)
			said := s.Do(0, "repair --yes")
			t.Log(said)
			sent := endpoint.Events()[before:]
			if len(sent) != c.missing {
				t.Fatalf("the repair has sent %d rows, want %d", len(sent), c.missing)
			}
			for _, e := range sent {
				if string(e.Value) != `"missing"` {
					t.Fatalf("the repair has repeated %s", e.Value)
				}
			}
			if !strings.Contains(said, "of which 0 may be repeats") || strings.Contains(said, erased) {
				t.Error("the repair has warned of repeats")
			}
			s.expect(verdict{Verified: *deliveredRows + c.missing})
			s.Do(0, "repair", "no row is missing")
		})
	}
}

func TestARepairRepeatsNoRowWhoseRecordHasExpired(t *testing.T) {
	with(t, onMarking, func(s *shop) {
		s.create("")
		s.start()
		s.send(5, 5)
		js := natsclient.Connect(s.T, s.Broker.Address())
		name, err := js.StreamNameBySubject(s.T.Context(), s.Topic())
		s.Check(err)
		stream, err := js.Stream(s.T.Context(), name)
		s.Check(err)
		s.Check(stream.Purge(s.T.Context()))
		s.markUnsent(1)
		s.expect(verdict{Unsent: 1})
		s.Do(0, "repair --yes", "published 1 row")
		s.expect(verdict{Verified: 6})
	})
}

func TestARepairWarnsBeforeItRepeatsErasedRows(t *testing.T) {
	t.Parallel()
	s := webhookShop(site.New(t), site.Marking)
	s.create("")
	s.start()
	s.send(20, 5)
	s.markUnsent(1)
	s.Exec("UPDATE outbox SET payload = NULL WHERE seq <= 4")
	s.Do(64, "repair", "21 rows will be published", erased)
	s.Do(0, "audit --repair", erased)

	// If an audit has seen the erasure first, the totals still identify a row.
	s.Exec("UPDATE outbox SET payload = NULL WHERE seq = 5")
	s.expect(verdict{Verified: 21, Changed: 1})
	s.markUnsent(1)
	s.expect(verdict{Unsent: 1, Changed: 1})
	s.Do(0, "repair --yes", "published 1 row")
	s.expect(verdict{Verified: 22, Changed: 1})
}

// Deleted rows hide the first unsent row, which so becomes a part of the period's correction.
func TestARepairSendsAllOfAPeriodThatWasUnknown(t *testing.T) {
	t.Parallel()
	s := webhookShop(site.New(t), site.Marking)
	s.create("")
	s.start()
	s.send(5, 5)
	s.Exec("DELETE FROM outbox WHERE seq <= 2; INSERT INTO outbox (at, status) VALUES (" + hour(5) + ", 'sent')")
	s.expect(verdict{Unknown: 4})
	s.markUnsent(1)
	s.Do(0, "repair --yes", "published 5 rows")
}

func TestAnAlteredColumnHidesNoSurplus(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change, kept string
	}{
		"wider ids":   {"id TYPE bigint", "5"},
		"other ids":   {"id TYPE bigint USING id + 100", "7"},
		"other times": {"at TYPE timestamptz USING at + interval '2h'", "7"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := webhookShop(site.New(t), site.Marking)
			s.create("")
			s.Exec("ALTER TABLE outbox DROP id, ADD id serial")
			s.start()
			s.send(2, 5)
			s.send(2, 7)
			s.expect(verdict{Verified: 4})
			s.bridge.Stop()
			s.markUnsent(3)
			s.Exec("ALTER TABLE outbox ALTER " + c.change)
			s.stream()
			s.expectUnsent(3)
			s.pruneUntil(c.kept)
			s.Do(0, "repair --yes", "published "+c.kept+" rows")
			s.audit(0)
			s.pruneUntil("0")
		})
	}
}

func (s *shop) expectUnsent(rows int) {
	s.T.Helper()
	if got := s.audit(exitUnsent).Unsent; got != rows {
		s.T.Fatalf("the audit has found %d unsent rows, want %d", got, rows)
	}
}

func TestARepairCountsBeforeItRestores(t *testing.T) {
	t.Parallel()
	const takeOut = "ALTER PUBLICATION p DROP TABLE outbox"
	three := insert("outbox", 3, 7)
	for name, steps := range map[string][]string{
		"table put back":       {takeOut, three, "ALTER PUBLICATION p ADD TABLE outbox"},
		"table taken out":      {takeOut, three},
		"publication dropped":  {"DROP PUBLICATION p", three},
		"publication replaced": {"DROP PUBLICATION p", three, "CREATE PUBLICATION p FOR TABLE outbox"},
		"slot dropped":         {dropAllSlots, three},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := webhookShop(alone(t), site.WAL)
			s.create("")
			s.start()
			s.send(10, 5)
			s.Do(0, "repair", "no row is missing") // it records the ten rows, which the last checkpoint may not cover yet
			s.stopAnd(steps...)
			const plan = ": 3 rows will be published"
			s.Do(0, "repair --dry-run", plan, "would publish 3 rows")
			s.Do(64, "repair", plan, erased, "add --yes")
			s.expectEvents(10)
			s.Do(0, "repair --yes", plan, "published 3 rows")
			s.expectEvents(13)
			if strings.Contains(s.Said(), "--no-backfill") {
				t.Errorf("a command offers to give the rows up:\n%s", s.Said())
			}
		})
	}
}

func TestAnUpdatedRowIsStillLeftOutAfterARepair(t *testing.T) {
	t.Parallel()
	s := webhookShop(alone(t), site.WAL)
	s.create("")
	s.Exec(insert("outbox", 1, 1))
	s.Use(audited, timed)
	s.Do(0, "init --no-backfill")
	s.Exec("UPDATE outbox SET payload = NULL")
	s.stream()
	s.Do(0, "repair", "no row is missing")
	s.expectState(s.Query("SELECT id FROM outbox"), "left out")
}

func (s *shop) expectState(id, want string) {
	s.T.Helper()
	find := s.Start("find", "--json", id)
	find.Wait()
	if !strings.Contains(find.Stdout(), `"state": "`+want+`"`) {
		s.T.Errorf("want the state %q, but find says:\n%s", want, find.Output())
	}
}

func TestFormerlyIgnoredRowsStayAfterARepair(t *testing.T) {
	t.Parallel()
	for name, broker := range map[string]func(*site.Site) site.Broker{"kafka": brokers.Kafka, "nats": brokers.JetStream, "webhook": brokers.Webhook} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			at := alone(t)
			s := &shop{Deployment: &site.Deployment{Site: at, Source: site.WAL, Broker: broker(at)}}
			s.create("")
			s.start(site.Keys{Database: "ignore: {topics: ['*.order']}"})
			s.send(2, 5)
			s.bridge.Stop()
			s.Use(audited, timed)
			s.stream()
			const replay = "replay --from-table --in-place --topic "
			result := "no row is missing"
			if name != "webhook" {
				s.Do(exitUnsent, "reconcile", replay)
				result = "published 2 rows"
			}
			s.Do(0, "repair --yes", result, replay+s.Topic())
			s.Do(0, "prune --keep 1d", "deleted 0 rows")
			s.Do(0, replay+s.Topic())
			s.expectState(s.Query("SELECT id FROM outbox LIMIT 1"), "delivered")
			s.pruneUntil("0")
		})
	}
}
