package bounds

import (
	"fmt"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// wrapping is a deployment with a server of its own, whose transaction IDs can wrap around.
type wrapping struct {
	*site.Deployment
	pg *servers.PG
}

func newWrapping(t *testing.T, source site.Source) wrapping {
	t.Parallel()
	pg := site.PostgresOf(t, "18", servers.PostgresOptions{})
	s := site.On(t, pg)
	return wrapping{&site.Deployment{Site: s, Source: source, Broker: brokers.Webhook(s)}, pg}
}

const outboxTable = `CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT uuidv7(), aggregatetype text NOT NULL, aggregateid text NOT NULL,
	type text, payload jsonb)`

func (w wrapping) insertOld(table string, rows int) {
	w.Exec(`INSERT INTO `+table+` (id, aggregatetype, aggregateid, type, payload)
		SELECT uuidv7(interval '-1 year'), 'order', 'o', 'old', '"old"' FROM generate_series(1, $1)`, rows)
}

// wrapAround lets the bridge publish a1, and a2 after a wraparound. The bridge keeps running.
func (w wrapping) wrapAround() *site.Process {
	leader := w.Run()
	w.Write("a1")
	w.Expect("a1")
	leader.Stop()
	w.Exec("VACUUM FREEZE outbox")
	w.Check(w.pg.WrapAround(w.T.Context()))
	w.AwaitQuery("1", "SELECT pg_current_xact_id()::text::bigint >> 32")
	leader = w.Run()
	w.Write("a2")
	w.Expect("a1 a2")
	return leader
}

// prune prunes until the new rows are gone, and checks how many old ones are left.
func (w wrapping) prune(want int) {
	w.T.Helper()
	site.Await(w.T, "the new rows to be pruned", func() error {
		said := w.Do(0, "prune --keep 1ms")
		if n := w.Query("SELECT count(*) FROM outbox WHERE type <> 'old'"); n != "0" {
			return fmt.Errorf("%s are left: %s", n, said)
		}
		return nil
	})
	if got := w.Query("SELECT count(*) FROM outbox"); got != fmt.Sprint(want) {
		w.T.Fatalf("got %s old rows, want %d", got, want)
	}
}

func TestAWraparoundDoesNotStopPruning(t *testing.T) {
	t.Parallel()
	for _, source := range []site.Source{site.WAL, site.Polling, site.Marking} {
		t.Run(source.Name, func(t *testing.T) {
			w := newWrapping(t, source)
			w.SetUp()
			w.wrapAround()
			w.prune(0)
		})
	}
}

func TestAWraparoundReleasesNoLeftOutRow(t *testing.T) {
	t.Parallel()
	for name, way := range map[string]struct {
		rows   int
		keys   string
		broker func(*site.Site) site.Broker
	}{
		"by content":                      {3, "", brokers.Webhook},
		"by transaction":                  {20_100, "", brokers.Webhook},
		"by transaction, with the audit":  {20_100, "audit: true", brokers.Webhook},
		"with a broker that is read back": {20_100, "audit: true", brokers.JetStream},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWrapping(t, site.WAL)
			w.Broker = way.broker(w.Site)
			w.Exec(outboxTable)
			w.insertOld("outbox", way.rows)
			w.Use(site.Keys{Database: way.keys})
			w.Do(0, "init --no-backfill")
			w.Broker.Listen()
			w.wrapAround()
			w.prune(way.rows)
			w.Do(0, "repair --yes")
			w.Expect("a1 a2")
			w.prune(way.rows)
			w.Do(0, "settle --assume-delivered")
			w.prune(0)
		})
	}
}

func TestAWraparoundReleasesNoRowOfAnAttachedPartition(t *testing.T) {
	w := newWrapping(t, site.WAL)
	w.Exec(outboxTable + " PARTITION BY RANGE (id); CREATE TABLE recent PARTITION OF outbox FOR VALUES FROM (uuidv7(interval '-1 day')) TO (MAXVALUE)")
	w.SetUp()
	w.Exec("CREATE TABLE older (LIKE outbox)")
	w.insertOld("older", 2)
	w.Exec("ALTER TABLE outbox ATTACH PARTITION older DEFAULT")
	w.wrapAround()
	w.prune(2)
	w.Do(0, "repair --yes")
	w.Expect("a1 a2 old old")
	w.prune(0)
}

// In such a cluster, a row from before the slot may have any xmin.
func TestSettleEndsTheDoubtInAClusterThatHasWrappedBefore(t *testing.T) {
	w := newWrapping(t, site.WAL)
	w.Exec(outboxTable)
	w.insertOld("outbox", 20_100)
	w.Check(w.pg.WrapAround(t.Context()))
	w.Use()
	w.Do(0, "init --no-backfill")
	w.Run()
	w.Write("a1")
	w.Expect("a1")
	w.Do(0, "prune --keep 1ms", "walferry settle --assume-delivered")
	w.AwaitQuery("20101", "SELECT count(*) FROM outbox")
	w.Do(0, "settle --assume-delivered")
	w.Write("a2")
	w.Expect("a1 a2")
	w.prune(0)
}

// newLeftOut returns a deployment that can be read back, and whose left-out rows are listed by their transaction.
func newLeftOut(t *testing.T, keys string) wrapping {
	w := newWrapping(t, site.WAL)
	w.Broker = brokers.JetStream(w.Site)
	w.Exec(outboxTable)
	w.insertOld("outbox", 20_100)
	w.Use(site.Keys{Database: keys})
	w.Do(0, "init --no-backfill")
	w.Broker.Listen()
	return w
}

// loseSlot stops the bridge, and drops its slot.
func (w wrapping) loseSlot(leader *site.Process) {
	w.CaughtUp()
	leader.Stop()
	w.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", w.Name)
	w.Exec("SELECT pg_drop_replication_slot($1)", w.Name)
}

func TestAWraparoundPublishesNoLeftOutRow(t *testing.T) {
	t.Parallel()
	for name, way := range map[string]struct{ keys, command string }{
		"reconcile":                          {"", "reconcile"},
		"reconcile --repair":                 {"", "reconcile --repair --max-repair 30000"},
		"reconcile --repair, with the audit": {"audit: true", "reconcile --repair --max-repair 30000"},
		"settle":                             {"", "settle --assume-delivered"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newLeftOut(t, way.keys)
			w.wrapAround()
			w.Do(0, way.command)
			w.Do(0, "repair --yes")
			w.Expect("a1 a2")
			if name != "settle" {
				w.prune(20_100)
			}
		})
	}
	t.Run("recovery", func(t *testing.T) {
		w := newLeftOut(t, "")
		w.Do(0, "checkpoint save before")
		w.loseSlot(w.wrapAround())
		w.Write("a3")
		w.Do(0, "recover --from before")
		w.Expect("a1 a2 a3")
		w.Run()
		w.Do(0, "repair --yes")
		w.Expect("a1 a2 a3")
	})
}

// These rows cannot be told from new ones whose events are missing.
func TestAWraparoundMakesLeftOutRowsPossibleRepeats(t *testing.T) {
	t.Parallel()
	t.Run("after settle", func(t *testing.T) {
		w := newLeftOut(t, "")
		leader := w.Run()
		w.Do(0, "settle --assume-delivered")
		leader.Stop()
		w.wrapAround()
		w.Do(0, "repair --dry-run", "20100 rows will be published, of which 20100 may be repeats")
		w.Do(0, "settle --assume-delivered")
		w.Do(0, "repair --dry-run", "no row is missing")
	})
	t.Run("in a gap", func(t *testing.T) {
		w := newLeftOut(t, "")
		w.loseSlot(w.Run())
		w.Exec("VACUUM FREEZE outbox")
		w.Check(w.pg.WrapAround(t.Context()))
		w.Do(0, "repair --dry-run --json", `"repeats": 20100`, "wraparound")
	})
}
