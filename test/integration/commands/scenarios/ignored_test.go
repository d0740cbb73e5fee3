package scenarios

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	ignoringNoise = site.Keys{Database: "ignore: {topics: [$NAME.noise*]}"}
	audited       = site.Keys{Database: "audit: true", Table: "time_column: at"}
)

// writeAs is Write for another aggregate type.
func (c *cell) writeAs(kind, text string) {
	c.T.Helper()
	padding := strings.Repeat(" ", 2000*strings.Count(text, "!"))
	c.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ($1, $2, 'placed', $3)", kind, text[:1], `"`+text+padding+`"`)
}

// awaitIgnored waits until a bridge has counted so many ignored events.
func (c *cell) awaitIgnored(bridge *site.Process, want int) {
	c.T.Helper()
	site.Await(c.T, "the ignored events", func() error {
		if got := bridge.Metric(fmt.Sprintf("walferry_events_ignored_total{database=%q}", c.Name)); got != fmt.Sprint(want) {
			return fmt.Errorf("got %q, want %d", got, want)
		}
		return nil
	})
}

// expectOnly is Expect, and fails if any other topic has an event.
func (c *cell) expectOnly(want string) {
	c.T.Helper()
	c.Expect(want)
	for _, m := range c.Broker.Messages() {
		if m.Topic != c.Topic() {
			c.T.Fatalf("topic %s has the event %s", m.Topic, m.Text())
		}
	}
}

// Each of the ignored events would be a dead letter, and park the key a.
func ignoredTopics(c *cell) {
	c.SetUp(ordered, audited)
	c.Use(ordered, audited, small, parking, onlyOrders, ignoringNoise)
	c.Exec("ALTER TABLE outbox ALTER at SET DEFAULT '2020-01-01 10:30Z', ALTER aggregateid DROP NOT NULL")
	bridge := c.stream()
	c.awaitIgnored(bridge, 0)
	c.Write("a1")
	c.writeAs("noise", "a2")
	c.writeAs("noise", "a3!")
	c.writeAs("noise\n", "a4")
	c.Exec(`INSERT INTO outbox (aggregatetype, type, payload) VALUES ('noise.keyless', 'placed', '"a5"')`)
	c.Write("a6")
	c.expectOnly("a1 a6")
	c.awaitIgnored(bridge, 4)
	c.AwaitDo(0, "audit", "verified up to", "(6 rows)\n")
	c.Do(0, "dlq list", ": 0\n")
	c.Do(0, "find "+c.IDOf("a2"), ": ignored", "ignore.topics")
	c.Do(0, "replay --from-table --to stdout", "4 events are ignored")
	c.Do(1, "replay --from-table --in-place --dry-run --id "+c.IDOf("a2"), "remove the entry from ignore.topics")
	if c.readable {
		c.Do(0, "reconcile", "tables and topics agree", "4 rows are ignored")
	}

	// The audit cannot tell that a row which no source has passed is one to ignore. A repair can.
	c.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload, at) VALUES ('noise', 'b', 'placed', '"b1"', '2020-01-02Z')`)
	c.AwaitDo(0, "audit", "(7 rows)\n")
	c.Exec(`UPDATE outbox SET id = gen_random_uuid() WHERE id = $1`, c.IDOf("b1"))
	c.Do(exitDefects, "audit", "1 unsent row")
	c.Do(0, "repair", "no row is missing")
	c.Do(0, "audit")
	c.expectOnly("a1 a6")

	// Without the entry, new events flow. The earlier ones are not called delivered, and come by a replay.
	c.Use(ordered, audited)
	bridge.Reload("applied")
	bridge.AwaitState("streaming")
	c.writeAs("noise", "c1")
	c.ExpectIn(c.Name+".noise", "c1")
	c.awaitDelivered("c1")
	const advice = "replay --from-table --in-place --topic "
	c.Do(1, "find "+c.IDOf("a2"), ": unknown", "may have been ignored", advice+"PATTERN")
	c.publishBeside(bridge, advice+c.Name+".noise")
	c.ExpectIn(c.Name+".noise", "c1 a2 a3! b1 c1")
	c.AwaitDo(0, "status", "2 rows of topics that are no longer ignored") // neither can be published
	c.pruneUntil("a4 a5")
	c.Do(0, "settle --assume-delivered")
	c.pruneUntil("")
}

// An entry of ignore.topics ends a halt, but it closes no dead letter.
func haltAtAnUnwantedTopic(c *cell) {
	c.SetUp()
	c.Write("a1")
	c.writeAs("noise", "b1")
	c.writeAs("noise", "b2")
	c.Write("a2")
	c.Use(onlyOrders)
	bridge := c.Run()
	bridge.AwaitState("failed", "add it to ignore.topics")
	c.Do(0, "dlq add "+position.FindString(c.AwaitDo(0, "dlq show", c.IDOf("b1"))))
	c.AwaitDo(0, "dlq show", c.IDOf("b2"), "add it to ignore.topics")

	c.Use(onlyOrders, ignoringNoise)
	bridge.Reload("applied")
	c.expectOnly("a1 a2")
	c.pruneUntil("b1")
	c.Do(0, "find "+c.IDOf("b1"), ": open dead letter")
	c.Do(1, "dlq retry", "ignore.topics", "walferry dlq discard")
	c.Do(0, "dlq discard "+c.IDOf("b1"))
	c.pruneUntil("")
	c.expectOnly("a1 a2")
}

func inOneCell(t *testing.T, source site.Source, b broker, test func(*cell)) {
	inCell(t, source, b, func(c *cell) {
		c.open()
		test(c)
	})
}

func TestScenarioOfIgnoredTopicsWithoutAnEndpoint(t *testing.T) {
	t.Parallel()
	inOneCell(t, site.WAL, toWebhook, func(c *cell) {
		both := site.Keys{Table: "allowed_topics: [$NAME.order, $NAME.noise]"}
		useOneEndpoint := func(keys ...site.Keys) {
			c.Use(keys...)
			c.rewrite("topics: ['*', 'replay.*']", "topics: ["+c.Topic()+"]")
		}
		c.SetUp()
		useOneEndpoint(both)
		c.Do(1, "doctor", "no endpoint takes "+c.Name+".noise")
		bridge := c.Run()
		c.writeAs("noise", "a1")
		c.Write("a2")
		bridge.AwaitState("failed", "no endpoint", "add it to ignore.topics")
		c.AwaitDo(0, "dlq show", "add it to ignore.topics")

		useOneEndpoint(both, ignoringNoise)
		bridge.Reload("applied")
		c.expectOnly("a2")
		c.AwaitDo(0, "doctor")

		tail := c.Start("tail", "--count", "1")
		tail.AwaitOutput("following")
		c.writeAs("noise", "a3")
		c.Write("a4")
		tail.Exit(0, `"a4"`)
	})
}

func TestScenarioOfIgnoredTopicsWithMarks(t *testing.T) {
	t.Parallel()
	deleting := site.Source{Name: "delete", Polls: true, Keys: site.Keys{Database: site.Polling.Keys.Database, Table: "progress: {by: delete}"}}
	for _, source := range []site.Source{site.Marking, deleting} {
		// The name is that of a cell which CI runs.
		source.Name += "-poll"
		inOneCell(t, source, toJetStream, func(c *cell) {
			c.SetUp(ignoringNoise)
			c.writeAs("noise", "a1")
			c.Write("a2")
			c.writeAs("noise", "a3")
			c.awaitIgnored(c.Run(), 2)
			c.expectOnly("a2")
			c.AwaitQuery("0", "SELECT count(*) FROM outbox WHERE to_jsonb(outbox)->>'status' IS DISTINCT FROM 'sent'")
		})
	}
}

// It has the other ways of events from the WAL: a backfill, logical messages, arrays, a recovery and a replay.
func TestScenarioOfIgnoredTopicsExactlyOnce(t *testing.T) {
	t.Parallel()
	inOneCell(t, site.WAL, toKafka, func(c *cell) {
		keys := site.Keys{
			Top:      "delivery: exactly_once",
			Database: "retain: {max_age: 1h}, messages: {prefix: outbox, topic: '$NAME.{aggregatetype}'}",
		}
		message := func(kind, text string) string {
			return fmt.Sprintf(`{"id": %q, "aggregatetype": %q, "aggregateid": "m", "payload": %[1]q}`, text, kind)
		}
		c.SetUp(ordered, audited, keys, ignoringNoise)
		c.Exec("ALTER TABLE outbox ALTER at SET DEFAULT '2020-01-01 10:30Z'")
		c.Do(0, "drop --yes")
		c.writeAs("noise", "a1")
		c.Write("a2")
		c.Do(0, "init --backfill", "1 row is ignored")

		bridge := c.stream()
		c.Do(0, "checkpoint save start")
		c.Exec("SELECT pg_logical_emit_message(true, 'outbox', $1::text)", message("noise", "m1"))
		c.Exec(`SELECT pg_logical_emit_message(true, 'outbox', array_send(ARRAY[['m2', 'noise', 'm', 'placed', 'm2'], ['m3', 'order', 'm', 'placed', 'm3']]))`)
		c.writeAs("noise", "a3") // the last Kafka transaction has no event
		c.CaughtUp()
		c.awaitIgnored(bridge, 3)
		c.expectOnly("a2 m3")
		c.AwaitDo(0, "audit", "verified up to", "(3 rows)\n")
		c.Do(0, "replay --from start --topic-prefix again.", "3 events are ignored")
		bridge.Stop()

		c.writeAs("noise", "a4")
		c.Write("a5")
		c.dropSlots()
		c.Do(0, "recover", "published 1 row")
		bridge = c.stream()
		c.Expect("a2 m3 a5")
		c.Do(0, "audit")
		c.Do(0, "reconcile", "3 rows are ignored")

		sample := filepath.Join(c.Dir, "row.json")
		c.Check(os.WriteFile(sample, []byte(message("noise", "a6")), 0o600))
		c.Do(1, "route --table public.outbox --sample "+sample, "ignore.topics")

		c.Use(ordered, audited, keys)
		bridge.Reload("applied")
		c.Do(exitDefects, "reconcile", "3 rows may have no record because ignore.topics had their topics earlier")
		c.Do(0, "repair --yes", "published 3 rows")
		c.ExpectIn(c.Name+".noise", "a1 a3 a4")
	})
}
