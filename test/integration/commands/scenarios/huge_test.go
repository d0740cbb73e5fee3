package scenarios

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/memory"
	"github.com/walferry/walferry/internal/testkit/site"
)

var hugeBytes = flag.Int("huge-bytes", 100_000_000, "the size of the rows in TestHugeRows")

var claiming = site.Keys{Table: "on_poison_kind: {too_large: claim_check}"}

func TestHugeRows(t *testing.T) {
	t.Parallel()
	run := func(name string, play func(*cell), brokers ...broker) {
		t.Run(name, func(t *testing.T) {
			for _, b := range brokers {
				inCell(t, site.WAL, b, play)
			}
		})
	}
	run("commands", hugeRowInCommands, toKafka)
	run("stored letter", storedHugeLetter, toKafka, toJetStream, toFile) // each has another store
}

func (c *cell) insertHuge(key string) string { return c.insertText(key, "repeat('x', $2)", *hugeBytes) }

func (c *cell) checkPeak(command string, peak int64) {
	c.T.Helper()
	c.T.Logf("%s: peak memory %d MiB", command, peak>>20)
	if peak == 0 || peak > podMemory {
		c.T.Errorf("%s: got a peak memory of %d bytes, want at most %d", command, peak, podMemory)
	}
}

// doWithinLimit is Do for a command that must fit into podMemory. It asks while the command runs, because Maxrss includes the memory of the test.
func (c *cell) doWithinLimit(code int, line string, parts ...string) {
	c.T.Helper()
	p := c.Start(strings.Fields(line)...)
	measured := make(chan int64, 1)
	go func() {
		var peak int64
		for !p.Ended() {
			peak = max(peak, memory.HighWater(p.PID()))
			<-time.After(2 * time.Millisecond)
		}
		measured <- peak
	}()
	p.Exit(code, parts...)
	c.checkPeak(line, <-measured)
}

// runWithinLimit starts a bridge, which must count that many dead letters within podMemory.
func (c *cell) runWithinLimit(letters int, args ...string) *site.Process {
	c.T.Helper()
	bridge := c.Run(args...)
	bridge.AwaitState("streaming", fmt.Sprint("dead_letters:", letters))
	c.checkPeak(fmt.Sprint("run ", args), memory.HighWater(bridge.PID()))
	return bridge
}

// pruneToKeys prunes until the table has the rows with these keys.
func (c *cell) pruneToKeys(want string) {
	c.T.Helper()
	site.Await(c.T, "prune", func() error {
		c.Do(0, "prune --keep 1ms")
		if got := c.Query("SELECT string_agg(aggregateid, '' ORDER BY aggregateid) FROM outbox"); got != want {
			return fmt.Errorf("got rows with the keys %s, want %s", got, want)
		}
		return nil
	})
}

// A backfill, a recovery and a repair each meet a new huge row.
func hugeRowInCommands(c *cell) {
	c.open()
	c.SetUp(letters)
	c.Do(0, "drop --yes")
	first := c.insertHuge("a")
	c.Write("d1")
	c.doWithinLimit(0, "init --backfill", "do not delete the row")

	c.dropSlots()
	c.insertHuge("b")
	c.runWithinLimit(2, "--recover").Stop()

	c.dropSlots()
	c.insertHuge("c")
	c.doWithinLimit(0, "repair --yes")
	c.runWithinLimit(3)
	c.doWithinLimit(0, "repair --yes", "3 rows are open dead letters")
	c.doWithinLimit(exitDefects, "reconcile --json", `"dead_letters": 3`)
	c.doWithinLimit(0, "find "+first, ": open dead letter")
	c.Expect("d1")
	c.pruneToKeys("abc")
}

// With a high max_buffered, a recovery stores the whole row, as releases up to 0.5.0 did with any.
func storedHugeLetter(c *cell) {
	c.open()
	c.SetUp(parking, site.Keys{Sink: "max_buffered: 1GiB"})
	c.dropSlots()
	id := c.insertHuge("a")
	c.Do(0, "recover")

	c.Use(parking)
	bridge := c.runWithinLimit(1)
	c.Write("a2", "b1")
	c.CaughtUp()
	c.Expect("b1")
	c.doWithinLimit(0, "status --json", `"open_dead_letters": 2`)
	c.doWithinLimit(0, "dlq list", id)
	c.pruneToKeys("aa")
	c.doWithinLimit(1, "dlq retry", "sink.max_buffered")
	c.doWithinLimit(0, "dlq discard "+id)
	c.Do(0, "dlq retry")
	c.Expect("a2 b1")
	c.checkPeak("run with retries", memory.HighWater(bridge.PID()))
	c.doWithinLimit(0, "dlq purge", "of 2 closed dead letters")
}

func TestAbridgedRows(t *testing.T) {
	t.Parallel()
	for name, play := range map[string]func(*cell){
		"claim checks": abridgedClaimChecks,
		"whole letter": abridgedRowOfAWholeLetter,
		"left out":     abridgedRowThatIsLeftOut,
		"no id":        abridgedRowWithoutAnID,
		"raised limit": hugeLetterWithoutARow,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inCell(t, site.WAL, toJetStream, play)
		})
	}
}

func abridgedClaimChecks(c *cell) {
	c.open()
	c.SetUp(letters, tinyBuffer)
	c.dropSlots()
	retried := c.insertOversized("a")
	c.Do(0, "recover", "its dead letter has no payload")

	c.Use(letters, tinyBuffer, claiming)
	c.Do(0, "dlq retry", "1 published")
	c.dropSlots()
	recovered := c.insertOversized("b")
	c.Do(0, "recover")
	const reference = `{"schema":"public","table":"outbox","id":%q} `
	c.Expect(fmt.Sprintf(reference+reference, retried, recovered))
	c.stream()
	c.Do(0, "reconcile")
}

func abridgedRowOfAWholeLetter(c *cell) {
	c.open()
	c.SetUp(letters, small)
	id := c.insertOversized("a")
	c.stream()
	c.CaughtUp()

	c.Use(letters, tinyBuffer)
	c.Do(exitDefects, "reconcile --json", `"dead_letters": 1`)
	c.Do(0, "dlq discard "+id)
	c.Do(0, "dlq purge")
	c.Do(0, "reconcile --json", `"discarded": 1`)
}

func abridgedRowThatIsLeftOut(c *cell) {
	c.open()
	c.SetUp()
	c.Do(0, "drop --yes")
	c.insertOversized("a")
	c.Do(0, "init --no-backfill")

	c.Use(tinyBuffer, claiming)
	bridge := c.stream()
	c.Do(0, "reconcile --json", `"left_out": 1`)

	// Once the rows are settled, a new one with the same id must not pass for left out.
	c.Do(0, "settle --assume-delivered")
	bridge.Stop()
	c.dropSlots()
	c.Exec(`WITH old AS (DELETE FROM outbox RETURNING id)
		INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) SELECT id, 'order', 'a', 'placed', to_json(repeat('y', 600000)) FROM old`)
	c.Do(0, "recover", "published 1 row")
}

// A retry could not find such a row.
func abridgedRowWithoutAnID(c *cell) {
	c.open()
	c.SetUp(letters, tinyBuffer)
	c.dropSlots()
	c.insertOversized("a")
	c.Exec("ALTER TABLE outbox DROP CONSTRAINT outbox_pkey; ALTER TABLE outbox ALTER id DROP NOT NULL, REPLICA IDENTITY FULL; UPDATE outbox SET id = NULL")
	c.Do(1, "recover", "raise sink.max_buffered")
	c.Use(letters, small)
	c.Do(0, "recover", "1 event is a dead letter")
}

// The letter is huge because of a column that is not published, and it is the only copy of its event.
func hugeLetterWithoutARow(c *cell) {
	roomy := site.Keys{Sink: "max_buffered: 20MiB"}
	c.open()
	c.SetUp(letters, roomy, site.Keys{Table: "allowed_topics: [$NAME.other]"})
	c.Exec("ALTER TABLE outbox ADD note text; ALTER TABLE outbox ALTER note SET DEFAULT repeat('x', 18000000)")
	c.Write("a1")
	c.Exec("DELETE FROM outbox")
	c.stream()
	c.CaughtUp()

	c.Use(letters)
	c.Do(0, "init")
	c.Do(1, "dlq retry", "unless sink.max_buffered is raised")
	c.Use(letters, roomy)
	c.Do(0, "dlq retry", "1 published")
	c.Expect("a1")
}
