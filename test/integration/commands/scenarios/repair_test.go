package scenarios

import (
	"strings"

	"github.com/walferry/walferry/internal/testkit/site"
)

var retaining = site.Keys{Database: "retain: {max_bytes: 1GiB}"}

func checkpoints(c *cell) {
	c.SetUp()
	c.Do(0, "checkpoint show", c.Name)
	c.Do(0, "checkpoint save before-deploy")
	c.Do(1, "checkpoint save before-deploy", "--replace")
	c.Do(0, "checkpoint list", "before-deploy")
	c.Do(0, "checkpoint forget before-deploy")
	if said := c.Do(0, "checkpoint list"); strings.Contains(said, "before-deploy") {
		c.T.Errorf("the checkpoint is not forgotten: %s", said)
	}
}

func replay(c *cell) {
	c.SetUp(retaining)
	bridge := c.stream()
	c.Do(0, "checkpoint save start")
	c.Write("a1", "b1", "a2")
	c.CaughtUp()
	c.Do(0, "replay window", c.Name)
	bridge = c.publishBeside(bridge, "replay --from start", "3 to replay."+c.Topic())
	c.ExpectIn("replay."+c.Topic(), "a1 b1 a2")
	c.Expect("a1 b1 a2")
	if c.oneWriter {
		bridge.AwaitState("streaming")
	}
	c.publishBeside(bridge, "replay --from start --in-place --to broker")
	c.Expect("a1 b1 a2 a1 b1 a2")
}

func replayOfRows(c *cell) {
	c.SetUp()
	bridge := c.Run()
	c.Write("a1", "b1", "a2")
	c.awaitDelivered("a2")
	c.awaitReplayable("a2")
	c.publishBeside(bridge, "replay --from-table --in-place", "replayed 3 rows")
	c.Expect("a1 b1 a2 a1 b1 a2")
	if c.Source.Polls { // with the WAL, checkpoints tell which rows are that new
		c.Do(0, "replay --from-table --from-time 1m --in-place --dry-run", "the start is by the age of rows")
	}
}

func replayBehindAHalt(c *cell) {
	c.SetUp(ordered, small)
	c.Write("a1!", "a2", "b1")
	bridge := c.Run()
	bridge.AwaitState("failed")
	c.Do(0, "replay --from-table --in-place", "1 event is left to the bridge")
	c.Expect("b1")
	bridge.Kill()
	c.Use(ordered)
	c.Run()
	c.Expect("b1 a1! a2 b1")
}

func lostSlot(c *cell) {
	c.SetUp(ordered)
	bridge := c.Run()
	c.Write("a1", "b1")
	c.CaughtUp()
	bridge.Stop()
	c.Write("a2", "c1", "a3")
	c.dropSlots()
	c.Do(exitGap, "run", "walferry repair")
	c.Do(0, "recover --dry-run")
	c.Expect("a1 b1")
	if said := c.Do(0, "recover", "the first is"); !c.isKafka && strings.Contains(said, "partition") {
		c.T.Errorf("recover names a partition, which the broker does not have:\n%s", said)
	}
	c.Run()
	c.Write("a4")
	c.CaughtUp()
	var first []string
	seen := map[string]bool{}
	for _, m := range c.Broker.Messages() {
		id := m.Headers["id"]
		if seen[id] && c.readable {
			c.T.Errorf("%s was sent again", m.Value)
		}
		if !seen[id] && m.Key == "a" {
			first = append(first, m.Text())
		}
		seen[id] = true
	}
	if len(seen) != 6 || strings.Join(first, " ") != "a1 a2 a3 a4" {
		c.T.Errorf("got %d events, and for the key a %s", len(seen), first)
	}
	c.pruneUntil("")
}

// leaveOutARow sets up a deployment whose table has the row a1 from before, which is not published. The row b1 is.
// With --no-backfill, a1 is left out on purpose. With --accept-gap, init does not ask about it.
func (c *cell) leaveOutARow(flag string) {
	c.SetUp()
	c.Do(0, "drop --yes")
	c.Write("a1")
	c.Do(0, "init "+flag)
	c.Run()
	c.Write("b1")
	c.Expect("b1")
}

func repair(c *cell) {
	flag := "--accept-gap"
	if c.Source.Polls { // polling would publish the row by itself. It keeps no list of skipped rows, so reconcile takes them for missing
		flag = "--no-backfill"
	}
	c.leaveOutARow(flag)
	c.Do(exitDefects, "reconcile", "publishes the missing events")
	c.Expect("b1")
	c.Do(0, "reconcile --repair", "1 row is published now")
	c.Expect("b1 a1")
	c.Do(0, "reconcile", "tables and topics agree")
	c.pruneUntil("")
}

func olderRows(c *cell) {
	c.leaveOutARow("--no-backfill")
	c.pruneUntil("a1")
	c.Do(0, "repair", "no row is missing")
	c.Do(exitUsage, "settle", "--assume-delivered")
	c.Do(0, "settle --assume-delivered")
	c.pruneUntil("")
	c.Expect("b1")
}

// A bridge stands in for Debezium: it publishes the events from its slot, and shadow reads them from an older copy of that slot.
func shadow(c *cell) {
	c.SetUp()
	c.Exec("SELECT pg_copy_logical_replication_slot($1::text::name, ($1 || '_debezium')::name)", c.Name)
	c.Run()
	c.writeAs("noise", "a0")
	c.Write("a1", "a2")
	c.Expect("a1 a2")
	c.Source.Keys.Database = "slot: $NAME_debezium, publication: p"
	c.Use(ignoringNoise)
	c.Do(0, "shadow --events 2 --json", `"equal": 2`, "1 event is ignored")
	c.ExpectIn("shadow."+c.Topic(), "a1 a2")
	c.Expect("a1 a2")
}
