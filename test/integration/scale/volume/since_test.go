package volume

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/commands/reconcile"
	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func (s shop) reconcileSince(code int, since string) reconcile.Result {
	s.T.Helper()
	var results []reconcile.Result
	s.Check(json.Unmarshal([]byte(s.Do(code, "reconcile --json --since "+since)), &results))
	return results[0]
}

// settlements counts the results that commands have stored.
func (s shop) settlements() (n int) {
	brokers.ReadKafka(s.T, site.Kafka(s.T), brokers.Topic(s.Name+"-state"), func(r *kgo.Record) {
		if strings.Contains(string(r.Key), "settled") {
			n++
		}
	})
	return n
}

func (s shop) kafka() *kgo.Client {
	client, err := kgo.NewClient(kgo.SeedBrokers(site.Kafka(s.T)...))
	s.Check(err)
	s.T.Cleanup(client.Close)
	return client
}

func TestReconcileSinceReadsOnlyRecentRows(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, sql, keys string }{
		{"by id", shopTable, ""},
		{"by time, partitioned", shopTable + shopPartitions + "; CREATE INDEX ON outbox (walferry_order)", "time_column: walferry_order"},
	} {
		t.Run(c.name, func(t *testing.T) {
			const recent = 200
			rowsRead := func(old int) int64 {
				s := newShop(t, brokers.Kafka)
				s.Exec(c.sql)
				s.SetUp(site.Keys{Database: "audit: true", Table: c.keys})
				s.fill(old, "3 days")
				s.fill(recent, "1 hour")
				s.streaming(func() { s.AwaitDo(0, "audit") })
				// The command needs a bridge, whose own audit must not be counted. So that one reads with another role.
				s.Exec("CREATE ROLE uncounted LOGIN SUPERUSER; ALTER ROLE uncounted SET track_counts = off")
				counted := s.DSN
				configure := func(dsn string) {
					s.DSN = dsn
					s.Use(site.Keys{Database: "audit: true", Table: c.keys})
					s.DSN = counted
				}
				configure(s.DSNOf("uncounted"))
				var got reconcile.Result
				cost := costOf(s.Site, func() {
					s.streaming(func() {
						configure(counted)
						got = s.reconcileSince(0, "25h")
					})
				})
				if got.Total.Rows != recent || got.Time.Sub(got.Since).Round(time.Hour) != 25*time.Hour || s.settlements() > 0 {
					t.Errorf("got %+v, want %d rows of the last 25 hours, and nothing stored", got, recent)
				}
				return cost.rows
			}
			few := rowsRead(2_000)
			many := rowsRead(20_000)
			t.Logf("%d and %d rows", few, many)
			if few < recent || many > 2*few {
				t.Errorf("Postgres read %d rows, and %d with ten times as many old rows: want at most twice as many", few, many)
			}
		})
	}
}

func TestReconcileSinceReadsOnlyRecentRecords(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.Kafka)
	s.SetUp()
	client := s.kafka()
	_, err := kadm.NewClient(client).CreateTopic(t.Context(), 1, 1, nil, s.Topic())
	s.Check(err)
	for _, age := range []time.Duration{3 * time.Hour, 2 * time.Hour, 62 * time.Minute} {
		s.Check(client.ProduceSync(t.Context(), &kgo.Record{Topic: s.Topic(), Timestamp: time.Now().Add(-age)}).FirstErr())
	}
	s.Write("a1")
	s.streaming(func() {
		if got := s.reconcileSince(0, "1h"); got.Total.Foreign != 1 || got.Since.Sub(got.RecordsSince) != 10*time.Minute {
			t.Errorf("got %+v, want only the other producer's record from the ten minutes before the start", got)
		}
		s.Do(0, "reconcile --since 1960-01-01T00:00:00Z", "for the rows since 1960-01-01T00:00:00Z")

		// Once records have expired, the range cannot tell whether a row is missing.
		s.expire()
		if got := s.reconcileSince(0, "1h"); !got.Since.IsZero() || got.Total.Recorded != 1 {
			t.Errorf("got %+v, want a whole comparison", got)
		}
	})
}

// After a change of the topic, the earlier rows are recorded as delivered, and have no record.
func TestReconcileSinceComparesAllRowsIfOneIsMissing(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.Kafka)
	s.Exec(shopTable)
	s.SetUp()
	s.fill(5, "3 days")
	s.fill(2, "2 hours")
	s.deliver()
	s.edit(s.Name+".", s.Name+".new.")
	s.Write("a1")
	s.streaming(func() {
		if got := s.reconcileSince(0, "1h"); got.Total.Rows != 1 || s.settlements() > 0 {
			t.Errorf("got %+v, want one row, and nothing stored", got)
		}
		if got := s.reconcileSince(68, "25h"); got.Total.Missing != 7 || !got.Since.IsZero() || s.settlements() != 1 {
			t.Errorf("got %+v, want the stored result of a whole comparison, with 7 missing rows", got)
		}
		s.reconcileSince(68, "1h")
		s.Do(0, "prune --keep 1h --json", `"kept_rows": 7`)
		s.Do(0, "settle --assume-delivered")
		s.expectOnlyRecentRows()
	})
}

func (s shop) expectOnlyRecentRows() {
	s.T.Helper()
	if got := s.reconcileSince(0, "1h"); got.Since.IsZero() {
		s.T.Errorf("got %+v, want only the range", got)
	}
}

func TestReconcileSinceForgetsNoLoss(t *testing.T) {
	t.Parallel()
	const unsent = `ALTER TABLE outbox DETACH PARTITION outbox_0;
		INSERT INTO outbox_0 (id, aggregateid, payload) VALUES (uuidv7('-20 hours'), 'm', '1');
		ALTER TABLE outbox ATTACH PARTITION outbox_0 DEFAULT`
	skipRow := func(s shop) {
		s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
		s.fill(1, "20 hours")
		s.Do(0, "init --accept-gap")
	}
	for says, lose := range map[string]func(shop){
		"was deleted": func(s shop) {
			_, err := kadm.NewClient(s.kafka()).DeleteTopic(s.T.Context(), s.Topic())
			s.Check(err)
		},
		"still has an alarm": func(s shop) {
			s.Exec(unsent)
			s.streaming(func() { s.AwaitDo(68, "audit") })
		},
		"gap is open": skipRow,
	} {
		t.Run(says, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, brokers.Kafka)
			s.Exec(shopTable + " PARTITION BY RANGE (id); CREATE TABLE outbox_0 PARTITION OF outbox DEFAULT")
			s.SetUp(withAudit)
			s.fill(30, "20 hours")
			s.deliver()
			lose(s)
			s.streaming(func() {
				s.Do(68, "reconcile --json --since 25h")
				s.Do(68, "reconcile --json --since 10h", says)
				s.Do(0, "repair --yes")
				s.expectOnlyRecentRows()
			})
		})
	}
}

func TestReconcileSinceStaysCheapWithRowsFromBeforeTheSlot(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.Kafka)
	s.Exec(shopTable)
	s.fill(30, "20 hours")
	s.Use()
	s.Do(0, "init --no-backfill")
	s.Write("a1")
	s.streaming(s.expectOnlyRecentRows)
}

func TestReconcileSinceNeedsAnAge(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, columns, keys string
		refused             bool
	}{
		{"counted ids", "id serial", "", true},
		{"random ids", "id uuid DEFAULT gen_random_uuid()", "", true},
		{"UUIDv7 as text", "id text DEFAULT uuidv7()", "", false},
		{"local time", "id serial, at timestamp DEFAULT (now() AT TIME ZONE 'UTC' - interval '11 hours')", "time_column: at", false},
		{"date", "id serial, at date DEFAULT current_date", "time_column: at", false},
		{"a row without a time", "id serial, at timestamptz DEFAULT CASE WHEN lastval() = 1 THEN now() END", "time_column: at", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newShop(t, brokers.JetStream)
			s.Exec("CREATE TABLE outbox (aggregatetype text, aggregateid text, type text, payload json, " + c.columns + ")")
			s.SetUp(site.Keys{Table: c.keys})
			s.Write("a1", "a2")
			s.streaming(func() {
				if c.refused {
					s.Do(1, "reconcile --since 1h", "public.outbox have no age")
					s.Do(0, "reconcile")
				} else if got := s.reconcileSince(0, "1h"); got.Total.Rows != 2 || got.Since.IsZero() {
					t.Errorf("got %+v, want a range with both rows", got)
				}
			})
		})
	}
}

func TestReconcileSinceRefusesBadFlags(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	for _, flags := range []string{"--since 1h --repair", "--since=", "--since soon", "--since 2999-01-01T00:00:00Z"} {
		s.Do(64, "reconcile "+flags, "--since")
	}
}
