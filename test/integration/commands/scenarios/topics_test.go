package scenarios

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/lib/tally"
	"github.com/walferry/walferry/internal/testkit/site"
)

var topics = flag.Int("topics", 1500, "how many topics the test with a topic for each key has")

// By default, reconcile sorts rows in 256 MiB, however many topics they have.
const smallReconcile = "reconcile --memory 16MiB"

// Kafka is left out, because its brokers cannot have that many topics.
func TestScenarioOfATopicForEachKey(t *testing.T) {
	t.Parallel()
	for _, b := range allBrokers {
		for _, source := range sourcesFor(t, b) {
			if !b.isKafka {
				inCell(t, source, b, topicForEachKey)
			}
		}
	}
}

func topicForEachKey(c *cell) {
	c.open()
	c.Use()
	c.rewrite("{aggregatetype}", "{aggregateid}")
	c.Do(0, "init")
	c.Broker.Listen()
	key := "urn:shop/müller@example.com-"
	if c.name == toFile.name { // it has Kafka's rules
		key = "k"
	}
	const insert = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', $1::text || n, 'placed', '1' FROM generate_series($2::int, $3) n"
	c.Exec(insert, key, 1, *topics)
	bridge := c.Run()
	others := fmt.Sprintf(`walferry_events_published_total{database=%q,topic=%q}`, c.Name, tally.Others)
	site.Await(c.T, "the events", func() error {
		if got, _ := strconv.ParseFloat(bridge.Metric(others), 64); int(got) != *topics-1000 {
			return fmt.Errorf("%s is %v", others, got)
		}
		return nil
	})
	_, scrape := bridge.Get("/metrics")
	_, page := bridge.Get("/")
	c.T.Logf("a scrape has %d bytes", len(scrape))
	if len(scrape) > 1e6 || !strings.Contains(page, tally.Others) {
		c.T.Errorf("the scrape is too large, or the page lacks the other topics")
	}
	if c.readable {
		c.bounded(0, smallReconcile)
	}
	c.bounded(0, "find "+c.Query("SELECT id FROM outbox WHERE aggregateid = $1", key+"1200"))
	bridge.Stop()
	c.checkMemory(bridge)

	if c.readable && !c.Source.Polls {
		c.Exec(insert, key, *topics+1, *topics+1100)
		c.dropSlots()
		c.bounded(0, "recover")
		c.stream()
		c.expectOneDifferent(key + "1300")
	}
	c.bounded(0, "replay --from-table --in-place")
	c.Run()
	c.bounded(0, "prune --keep 1ms")
}

// expectOneDifferent changes the row with a key. reconcile must report only that row, with its own topic.
func (c *cell) expectOneDifferent(key string) {
	c.Exec("UPDATE outbox SET payload = '2' WHERE aggregateid = $1", key)
	path := filepath.Join(c.Dir, "report")
	c.bounded(exitDefects, smallReconcile+" --report "+path)
	report, err := os.ReadFile(path)
	c.Check(err)
	if text := string(report); strings.Count(text, "\n") != 1 || !strings.Contains(text, `"different"`) || !strings.Contains(text, c.Name+"."+key) {
		c.T.Errorf("got the report %.500s, want one different row with its topic", text)
	}
}

// bounded runs a command, whose output and memory must not grow with the number of topics.
func (c *cell) bounded(code int, line string) {
	c.T.Helper()
	p := c.Start(strings.Fields(line)...)
	p.Exit(code)
	if lines := strings.Count(p.Output(), "\n"); lines > tally.MaxTopics+50 {
		c.T.Errorf("walferry %s prints %d lines", line, lines)
	}
	c.checkMemory(p)
}

func (c *cell) checkMemory(p *site.Process) {
	c.T.Helper()
	mb := p.Cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss * 1024 / 1e6
	c.T.Logf("walferry %s: %d MB", p.Cmd.Args[1], mb)
	if mb > 100 && *topics >= 100_000 { // Linux also counts the memory of this process, so the test must run alone
		c.T.Errorf("walferry %s has taken %d MB", p.Cmd.Args[1], mb)
	}
}
