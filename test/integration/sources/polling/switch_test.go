package polling

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net/url"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var switches = flag.Int("switches", 2, "how many switches to the WAL are made under load, and how many more with kills")

// apart returns a Site on a server of its own: a new slot waits for the transactions of all databases, and other tests keep theirs open.
func apart(t *testing.T) *site.Site { return site.On(t, site.Postgres(t, servers.PostgresOptions{})) }

// edit replaces what matches a pattern in the configuration.
func (w *world) edit(pattern, with string) {
	w.T.Helper()
	text, err := os.ReadFile(w.Path)
	w.Check(err)
	w.Check(os.WriteFile(w.Path, regexp.MustCompile(pattern).ReplaceAll(text, []byte(with)), 0o600))
}

// toWAL changes the configuration as switch-to-wal says.
func (w *world) toWAL() {
	w.edit(`source: poll, poll: \{[^}]*\}`, "slot: walferry_shop, publication: walferry")
	w.edit(`, progress: \{[^}]*\}`, "")
}

// awaitMore waits until more events have arrived.
func (w *world) awaitMore() { w.awaitCount(len(w.Broker.Messages()) + 20) }

// eachSwitch calls test with a polled table under load, by turns with each way and broker.
func eachSwitch(t *testing.T, test func(w *world, n int), mayRepeat bool) {
	t.Parallel()
	pg := site.Postgres(t, servers.PostgresOptions{})
	for n := range *switches {
		way := ways[n%len(ways)]
		t.Run(way.name, func(t *testing.T) {
			w := []func(*site.Site) *world{toKafka, toFile}[n%2](site.On(t, pg))
			if !mayRepeat { // a lease that expires on a busy machine causes repeats
				w.poll = "interval: 20ms, lease: 15s"
			}
			load := w.setUp(way.keys).Load(site.InsertOutbox, 400)
			test(w, n)
			w.toWAL()
			bridge := w.run()
			w.awaitMore()
			if proof := load.Prove(w.Payloads); !mayRepeat && len(proof.Duplicated) > 0 {
				t.Errorf("%v", proof)
			}
			if n%2 == 0 {
				w.Do(0, "reconcile", "tables and topics agree")
			}
			bridge.Stop()
		})
	}
}

func TestSwitchUnderLoad(t *testing.T) {
	eachSwitch(t, func(w *world, n int) {
		pollers := []*site.Process{w.run()}
		if n%2 == 0 { // a file has one writer
			pollers = append(pollers, w.Run())
			pollers[1].AwaitState("standby")
		}
		w.awaitMore()
		w.Do(0, "switch-to-wal", "slot: walferry_shop", "next: ")
		for _, p := range pollers {
			p.Exit(1, "polling has ended permanently")
		}
	}, false)
}

func TestSwitchWithKills(t *testing.T) {
	steps := []string{"ended polling permanently", "creating a slot", "wrote the first checkpoint", "waits until", "published the last", "publication"}
	eachSwitch(t, func(w *world, n int) {
		poller := w.run()
		w.awaitMore()
		for i := range 3 {
			p := w.Start("switch-to-wal")
			for step := steps[(3*n+i)%len(steps)]; !p.Ended() && !strings.Contains(p.Output(), step); {
				<-time.After(200 * time.Microsecond)
			}
			<-time.After(rand.N(time.Duration(n*i+1) * time.Millisecond))
			p.Kill()
			lines := strings.Split(strings.TrimSpace(p.Output()), "\n")
			w.T.Log("killed after:", lines[len(lines)-1])
		}
		w.Do(0, "switch-to-wal", "slot: walferry_shop")
		poller.Exit(1, "polling has ended permanently")
	}, true)
}

func TestSwitchKeepsWhatIsKnownOfOlderRows(t *testing.T) {
	t.Parallel()
	w := toKafka(apart(t)).setUp(byStatus.keys + ", on_poison: dead_letter, park_keys: true")
	w.edit(`kafka: \{`, "kafka: {max_record: 1KiB, ")
	w.Exec(insert(1, 2) + "UPDATE outbox SET status = CASE payload::text WHEN '1' THEN 'sent' ELSE 'failed' END;")
	poller := w.run()
	w.Exec(insert(3) + "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', repeat('t', 9), to_json(repeat('x', 2000)));" + insert(4))
	w.AwaitQuery("0", "SELECT count(*) FROM outbox WHERE status = 'pending'")
	poller.Stop()
	w.Exec(insert(5) + strings.ReplaceAll(insert(6), "'k'", "'other'"))

	w.Do(0, "switch-to-wal --dry-run", "currently 2", "After the switch")
	if got := w.Query("SELECT (SELECT count(*) FROM pg_publication) + (SELECT count(*) FROM pg_replication_slots) + count(switched) FROM walferry_poll.pollers"); got != "0" {
		t.Errorf("the dry run has made %s changes", got)
	}
	w.Do(0, "switch-to-wal", "published the last 1 row", "1 event waits for a dead letter", "start no other relay")
	w.Do(0, "switch-to-wal", "an earlier run has switched", "slot: walferry_shop")
	for _, command := range []string{"run", "init", "drop --yes", "prune --keep 1ms", "reconcile"} {
		w.Do(1, command, "polling has ended permanently")
	}
	w.toWAL()
	w.Do(0, "init")
	bridge := w.run()
	w.Exec(insert(7))
	w.Do(68, "reconcile --repair", "1 row is an open dead letter, and 3 more are parked", "2 rows were left alone by polling")
	w.expect("3 6")
	w.AwaitDo(0, "prune --keep 1ms --dry-run", "kept 2 old rows that walferry has left out")
	w.Do(0, "settle --assume-delivered")

	bridge.Stop()
	w.AwaitQuery("false", "SELECT active FROM pg_replication_slots")
	w.Exec("SELECT pg_drop_replication_slot('walferry_shop')")
	w.Exec(strings.ReplaceAll(insert(8), "'k'", "'other'"))
	w.Do(0, "recover", "published 1 row")
	w.edit(`max_record: 1KiB, `, "")
	bridge = w.run()
	w.Do(0, "prune --keep 1ms", "deleted 5 rows", "kept 4 old rows of open dead letters")
	w.Do(0, "dlq retry", "4 published")
	w.expect(fmt.Sprintf("3 6 8 %q 4 5 7", strings.Repeat("x", 2000)))
	w.Do(0, "reconcile")

	bridge.Stop()
	w.Do(0, "drop --yes", "dropped the end of polling")
	w.setUp(byStatus.keys)
}

func TestSwitchWaitsForTheBrokerOnlyUntilItsTimeout(t *testing.T) {
	t.Parallel()
	w := toJetStream(apart(t)).setUp(bySnapshot.keys)
	w.remakeStream(jetstream.StreamConfig{MaxMsgs: 1, Discard: jetstream.DiscardNew})
	w.Exec(insert(1, 2))
	w.Do(1, "switch-to-wal --timeout 5s", "polling continues")
	w.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots")
}

func TestSwitchThatFailsLeavesPollingRunning(t *testing.T) {
	t.Parallel()
	w := toFile(apart(t))
	w.poll = "interval: 20ms, lease: 10s" // it must not expire before the switch is frozen
	w.setUp(bySnapshot.keys).edit(`sink: \{`, "sink: {max_record: 1KiB, ")
	poller := w.run()
	open := w.session("BEGIN;" + insert(1))
	w.Do(1, "switch-to-wal --timeout 10s", "it waits for transactions", "polling continues")
	w.Exec(insert(2))
	w.expect("2")

	// A switch that is frozen for longer than its lease must not make the slot: the poller has published rows of it.
	frozen := w.Start("switch-to-wal")
	frozen.AwaitOutput("creating a slot")
	w.AwaitQuery("1", "SELECT count(*) FROM pg_replication_slots")
	frozen.Signal(syscall.SIGSTOP)
	open.do("COMMIT")
	w.expect("2 1")
	w.Exec(insert(3))
	w.expect("2 1 3")
	poller.Stop()
	frozen.Signal(syscall.SIGCONT)
	frozen.Exit(1, "the lease has ended", "polling continues")
	w.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots")

	w.Exec(insert(4) + "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 't', to_json(repeat('x', 2000)))")
	w.Do(1, "switch-to-wal", "correct the row", "polling continues")
	w.Exec("UPDATE outbox SET payload = '5' WHERE type = 't'")
	w.Do(0, "switch-to-wal", "order_column: seq")
	w.expect("2 1 3 4 5")
}

func TestSwitchThatHasLostItsLeasePublishesNothing(t *testing.T) {
	t.Parallel()
	w := toFile(apart(t))
	w.poll = "lease: 5m" // no regular renewal notices the loss
	open := w.setUp(bySnapshot.keys).session("BEGIN;" + insert(1))
	p := w.Start("switch-to-wal")
	p.AwaitOutput("creating a slot")
	w.Exec("UPDATE walferry_poll.pollers SET epoch = epoch + 1")
	open.do("COMMIT")
	p.Exit(1, "the lease has ended", "polling continues")
	w.expect("")
}

func TestEditingTheSourceLosesNothing(t *testing.T) {
	t.Parallel()
	w := toFile(apart(t)).setUp(byStatus.keys)
	w.Exec(insert(1))
	w.toWAL()
	for _, command := range []string{"init", "init --no-backfill", "init --backfill", "init --accept-gap"} {
		w.Do(1, command, "a new slot would not send the rows", "switch-to-wal")
	}
	w.Do(1, "run", "switch-to-wal")
	w.Do(78, "switch-to-wal", "put it back")
	w.Exec("CREATE PUBLICATION walferry FOR ALL TABLES")
	w.Exec("SELECT pg_create_logical_replication_slot('walferry_shop', 'pgoutput')")
	w.Do(1, "run --adopt-slot", "a new slot would not send the rows")
	w.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = 'walferry_shop'")
	w.Exec("SELECT pg_drop_replication_slot('walferry_shop'); DROP PUBLICATION walferry")

	w.configure(byStatus.keys).Do(0, "switch-to-wal")
	w.toWAL()
	w.edit("walferry_shop", "another")
	w.Do(1, "init --no-backfill", "slot: walferry_shop")
	w.Exec(insert(2))

	w.configure(byStatus.keys).edit("name: shop", "name: renamed")
	w.Do(1, "init", `slot "walferry_shop" reads table`)
	w.Do(1, "run", `slot "walferry_shop" reads table`)

	w.configure(byStatus.keys).toWAL()
	w.run()
	w.expect("1 2")
}

// The usual way: a role without rights, on a server that gets logical WAL later.
func TestSwitchSaysWhatTheServerLacks(t *testing.T) {
	t.Parallel()
	const password = "planted-4711"
	pg := site.PostgresOf(t, "18", servers.PostgresOptions{Settings: map[string]string{"wal_level": "replica"}})
	w := toFile(site.On(t, pg))
	dsn, err := url.Parse(w.DSN)
	w.Check(err)
	dsn.User = url.UserPassword("ferry", password)
	w.dsn = dsn.String()
	w.configure(byStatus.keys).Do(0, "init --admin-dsn "+w.DSN)
	w.Exec(insert(1))
	w.Do(1, "switch-to-wal", "wal_level")

	w.Exec("ALTER SYSTEM SET wal_level = logical")
	w.Exec("ALTER SYSTEM SET max_replication_slots = 2")
	w.Check(pg.Restart(t.Context()))
	w.Exec("SELECT pg_create_physical_replication_slot('standby')")
	w.Do(1, "switch-to-wal", "needs room for two slots")
	w.Exec("SELECT pg_drop_replication_slot('standby')")
	w.Do(1, "switch-to-wal --dry-run", "REPLICATION")
	w.Do(0, "switch-to-wal --admin-dsn "+w.DSN, `changed role "ferry", which now has LOGIN, REPLICATION`, "no longer marked or deleted")
	w.Exec(insert(2))
	w.toWAL()
	w.run()
	w.expect("1 2")
	if strings.Contains(w.Said(), password) {
		t.Error("walferry has printed the password")
	}
}
