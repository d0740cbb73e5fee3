package volume

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// deliveredRows is the size of the tables of the repairs. Sorting them needs several times their work_mem.
const deliveredRows = 20_000

// shop is a deployment on a server of its own, because a new slot waits for the transactions of all databases.
type shop struct{ *site.Deployment }

func newShop(t *testing.T, broker func(*site.Site) site.Broker) shop {
	s := site.On(t, site.PostgresOf(t, "18", servers.PostgresOptions{Settings: map[string]string{"work_mem": "1MB", "autovacuum": "off"}}))
	return shop{&site.Deployment{Site: s, Source: site.WAL, Broker: broker(s)}}
}

const (
	shopTable = `CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT uuidv7(), aggregatetype text DEFAULT 'order', aggregateid text,
		type text, payload json, n bigserial, walferry_order timestamptz DEFAULT clock_timestamp())`
	shopPartitions = ` PARTITION BY HASH (id);
		CREATE TABLE outbox_0 PARTITION OF outbox FOR VALUES WITH (MODULUS 2, REMAINDER 0);
		CREATE TABLE outbox_1 PARTITION OF outbox FOR VALUES WITH (MODULUS 2, REMAINDER 1)`
)

// fill inserts rows of an age in one transaction.
func (s shop) fill(rows int, age string) {
	s.Exec(`INSERT INTO outbox (id, aggregateid, payload, walferry_order)
		SELECT uuidv7(-$2::interval), i % 100, to_json(repeat('x', 200)), now() - $2::interval FROM generate_series(1, $1) i`, rows, age)
}

// streaming calls do while a bridge runs, which has caught up.
func (s shop) streaming(do func()) {
	bridge := s.Run()
	bridge.AwaitState("streaming")
	s.CaughtUp()
	do()
	bridge.Stop()
	s.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE active")
}

// deliver publishes the rows, and waits until the checkpoint covers their transactions.
func (s shop) deliver() {
	s.streaming(func() {
		s.AwaitDo(0, "prune --keep 1ms --dry-run --json", `"deleted_rows": `+s.Query("SELECT count(*) FROM outbox"))
	})
}

// insertMissed inserts 100 backdated events of one key. Their order is the reverse of their places in the table.
const insertMissed = `INSERT INTO outbox (id, aggregateid, payload, n, walferry_order)
	SELECT uuidv7('-1 year'), 'm', to_json('m' || i), i, now() + i * interval '1 ms' FROM generate_series(100, 1, -1) i`

// expectMissed checks that the events of insertMissed were published in their order, and no other event again.
func (s shop) expectMissed() {
	s.T.Helper()
	var got, want []string
	messages := s.Broker.Messages()
	for _, m := range messages {
		if strings.HasPrefix(m.Text(), "m") {
			got = append(got, m.Text())
		}
	}
	for i := range 100 {
		want = append(want, fmt.Sprint("m", i+1))
	}
	if !slices.Equal(got, want) || len(messages) != deliveredRows+100 {
		s.T.Errorf("got %v among %d events, want m1 to m100 among %d", got, len(messages), deliveredRows+100)
	}
}

func (s shop) expectNoTemporaryFiles(job func()) {
	s.T.Helper()
	if got := costOf(s.Site, job); got.tempBytes > 0 {
		s.T.Errorf("Postgres wrote %d bytes of temporary files, want none", got.tempBytes)
	}
}

func TestRepairOfALostSlotScansOnce(t *testing.T) {
	t.Parallel()
	for name, sql := range map[string]string{"plain": shopTable, "partitioned": shopTable + shopPartitions} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t, brokers.Kafka)
			s.Exec(sql)
			s.SetUp(site.Keys{Database: "audit: true", Table: "order_column: walferry_order"})
			s.fill(deliveredRows, "1 day")
			s.deliver()
			s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
			s.Exec(insertMissed)
			got := costOf(s.Site, func() { s.Do(0, "repair --yes", "100 rows will be published", "published 100 rows") })
			t.Logf("%+v", got)
			if limit := int64(1.2 * deliveredRows); got.rows > limit || got.tempBytes > 0 {
				t.Errorf("got %+v, want at most %d rows, and no temporary files", got, limit)
			}
			s.expectMissed()
		})
	}
}

func TestReconcileAndRepairSortOnlyTheMissingRows(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, orderColumn string
		broker            func(*site.Site) site.Broker
		readable          bool
	}{
		{"by time", "walferry_order", brokers.Kafka, true},
		{"by number", "n", brokers.Kafka, true},
		{"without reading back", "n", brokers.Webhook, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newShop(t, c.broker)
			s.Exec(shopTable + ` PARTITION BY RANGE (id);
				CREATE TABLE outbox_new PARTITION OF outbox FOR VALUES FROM (uuidv7('-1 month')) TO (MAXVALUE);
				CREATE TABLE outbox_old (LIKE outbox INCLUDING ALL)`)
			s.SetUp(site.Keys{Database: "audit: true", Table: "order_column: " + c.orderColumn})
			s.fill(deliveredRows, "1 day")
			s.deliver()
			s.Exec(strings.Replace(insertMissed, "outbox", "outbox_old", 1))
			s.Exec("ALTER TABLE outbox ATTACH PARTITION outbox_old FOR VALUES FROM (MINVALUE) TO (uuidv7('-2 months'))")
			s.expectNoTemporaryFiles(func() {
				s.streaming(func() {
					if c.readable {
						s.Do(68, "reconcile --json --report "+filepath.Join(s.Dir, "report"), `"missing": 100`)
					}
					s.Do(0, "repair --yes", "published 100 rows")
				})
			})
			s.expectMissed()
		})
	}
}

// A table that has left the publication for a while makes every row a candidate.
func TestUnboundedRepairSortsOnlyTheMissingRows(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.Kafka)
	s.Exec(shopTable)
	s.SetUp(site.Keys{Table: "order_column: walferry_order"})
	s.fill(deliveredRows, "1 day")
	s.deliver()
	s.Exec("ALTER PUBLICATION p DROP TABLE outbox")
	s.Exec(insertMissed)
	s.Exec("ALTER PUBLICATION p ADD TABLE outbox")
	s.expectNoTemporaryFiles(func() { s.Do(0, "repair --backfill --yes", "published 100 rows") })
	s.expectMissed()
}

// Without positions in the records, only the order column and its ties tell the order.
func TestReconcileFindsTheWrongOrderWithoutASort(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.JetStream)
	s.Exec(shopTable + shopPartitions)
	s.SetUp(site.Keys{Sink: "position_header: ''", Table: "order_column: n"})
	insert := func(key string, n int) string {
		return fmt.Sprintf("INSERT INTO outbox (aggregateid, n, payload) VALUES ('%s', %d, '1');", key, n)
	}
	s.Exec(insert("right", -1) + strings.Repeat(insert("right", 0), 20) + insert("right", 1))
	s.Exec(insert("wrong", 2) + insert("wrong", 1))
	first, err := s.Connect().Begin(t.Context())
	s.Check(err)
	_, err = first.Exec(t.Context(), insert("tied", 1))
	s.Check(err)
	s.Exec(insert("tied", 1))
	s.Check(first.Commit(t.Context()))
	s.streaming(func() { s.Do(68, "reconcile --json", `"out_of_order": 2,`) })
}

func TestSwitchDoesNotSortTheRowsOfTheFormerRelay(t *testing.T) {
	t.Parallel()
	for name, rows := range map[string]int{"by content": 20_000, "by transaction": 20_001} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t, brokers.Kafka)
			s.Source = site.Marking
			s.Exec(shopTable + "; ALTER TABLE outbox ADD status text NOT NULL DEFAULT 'sent'")
			s.fill(rows, "1 day")
			s.Exec("ALTER TABLE outbox ALTER status SET DEFAULT 'pending'")
			s.SetUp(site.Keys{Table: "order_column: n"})
			poller := s.Run()
			s.Write("a1")
			s.Expect("a1")
			poller.Stop()
			s.expectNoTemporaryFiles(func() { s.Do(0, "switch-to-wal") })

			s.Source = site.Source{Keys: site.Keys{Database: "slot: walferry_$NAME, publication: walferry"}}
			s.Use(site.Keys{Table: "order_column: n"})
			s.Run().AwaitState("streaming")
			s.Do(0, "reconcile --json", fmt.Sprintf(`"left_out": %d,`, rows))
		})
	}
}
