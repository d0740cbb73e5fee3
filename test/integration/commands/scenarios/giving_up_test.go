package scenarios

import (
	"flag"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/memory"
	"github.com/walferry/walferry/internal/testkit/natsclient"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

var rowBytes = flag.Int("row-bytes", 600_000, "the size of the rows in the scenario `oversized rows`")

// podMemory is the limit of the Helm chart.
const podMemory = 256 << 20

var tinyBuffer = site.Keys{Sink: "max_record: 1KiB, max_buffered: 4KiB"}

// insertText writes a row whose payload is an SQL expression for a text, and returns its id.
func (c *cell) insertText(key, payload string, argument any) string {
	c.Exec(strings.Replace(site.InsertOutbox, "$2", "to_json("+payload+")", 1), key, argument)
	return c.Query("SELECT id FROM outbox WHERE aggregateid = $1", key)
}

// insertOversized writes a row that no dead letter can hold.
func (c *cell) insertOversized(key string) string {
	return c.insertText(key, "repeat('x', $2)", *rowBytes)
}

// advised matches a command in a hint.
var advised = regexp.MustCompile("`walferry (dlq add [^`]*)`")

// follow runs the `dlq add` that a text advises.
func (c *cell) follow(text any, parts ...string) {
	c.T.Helper()
	command := advised.FindStringSubmatch(fmt.Sprint(text))
	if command == nil {
		c.T.Fatalf("no command is advised: %s", text)
	}
	c.Do(0, command[1], parts...)
}

// With park_keys the bridge retries, so its memory covers that too.
func oversizedRows(c *cell) {
	c.SetUp(parking, tinyBuffer)
	kept := c.insertOversized("a")
	c.Write("a2", "b1")
	bridge := c.Run()
	c.follow(bridge.AwaitState("failed")["hint"], "do not delete the row")
	c.Expect("b1")
	c.pruneToKeys("aa")
	c.Do(1, "dlq retry", "its row is larger than")
	c.Exec(`UPDATE outbox SET payload = '"a1"' WHERE id = $1`, kept)
	c.Do(0, "dlq retry", "2 published")
	c.Expect("a1 a2 b1")

	gone := c.insertOversized("c")
	c.Write("d1")
	c.AwaitDo(0, "dlq show", "halted before", gone, "--discard-payload")
	c.checkPeak("run", memory.HighWater(bridge.PID()))
	c.Exec("DELETE FROM outbox WHERE id = $1", gone)
	if !c.Source.Polls { // polling continues by itself
		refusal := c.Start("dlq", "add", gone)
		refusal.Exit(1, "would be lost", "no row of public.outbox has its id")
		c.follow(refusal.Output())
		c.AwaitDo(1, "dlq retry", "no row of public.outbox has its id")
		c.Do(0, "dlq discard "+gone)
	}
	c.Expect("a1 a2 b1 d1")
}

func TestScenarioOfGivingUp(t *testing.T) {
	t.Parallel()
	run := func(name string, b broker, play func(*cell), sources ...site.Source) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, source := range sources {
				inCell(t, source, b, play)
			}
		})
	}
	run("letter ends the connection", toJetStream, cutAtTheLetter, allSources...)
	run("letter is refused", toKafka, refusedLetter, allSources...)
	run("full stream", toJetStream, fullStream, allSources...)
	run("message", toJetStream, oversizedMessage, site.WAL)
	run("polling deletes", toJetStream, oversizedAndDeleted, site.Polling)
}

func cutAtTheLetter(c *cell) {
	proxy := c.behindCutter("b1")
	proxy.letters.Store(true)
	c.SetUp(letters)
	c.Write("a1", "b1", "b2", "c1", "c2")
	hint := c.Run().AwaitState("failed", "its dead letter cannot be stored")["hint"]
	c.Do(0, "dlq show", "halted before", c.IDOf("b1"))
	c.follow(hint)
	c.expectFirst("a1 b2 c1 c2")
	c.pruneUntil("b1")
	proxy.cutAt("no event")
	c.Do(0, "dlq retry", "1 published")
	c.expectFirst("a1 b2 b1 c1 c2")
}

// The topic of dead letters takes the first one, and not the second.
func refusedLetter(c *cell) {
	c.open()
	client, err := kgo.NewClient(kgo.SeedBrokers(site.Kafka(c.T)...))
	c.Check(err)
	defer client.Close()
	limits := map[string]*string{"max.message.bytes": new("2000"), "retention.ms": new("-1")}
	_, err = kadm.NewClient(client).CreateTopic(c.T.Context(), 1, 1, limits, c.Name+"-dead")
	c.Check(err)
	c.SetUp(letters, site.Keys{Sink: "max_record: 8KiB"})
	c.Exec(strings.Replace(site.InsertOutbox, "'order'", "'no topic'", 1), "a", `"a1"`)
	large := c.insertText("b", "$2::text", world.Noise(20_000, 1))
	c.Write("c1")
	c.Run()
	c.AwaitDo(0, "dlq show", "halted before", large, "its dead letter cannot be stored")
	c.Do(0, "dlq add "+large)
	c.expectFirst("c1")
	c.AwaitDo(0, "dlq list", large, c.IDOf("a1"), ": 2\n")
}

// JetStream calls the stream full for one event, and takes the smaller ones.
func fullStream(c *cell) {
	c.open()
	js := natsclient.Connect(c.T, c.Broker.Address())
	_, err := js.CreateStream(c.T.Context(), jetstream.StreamConfig{Name: "small", Subjects: []string{c.Name + ".>"}, MaxBytes: 3000, Discard: jetstream.DiscardNew})
	c.Check(err)
	c.SetUp()
	c.Write("a1", "a2!!", "a3")
	c.Run()
	c.AwaitDo(0, "dlq show", "failing at event", c.IDOf("a2!!"), "is full")
	c.AwaitDo(1, "status", "`walferry dlq show` names the event")
	c.Do(0, "dlq add "+c.IDOf("a2!!"))
	c.Expect("a1 a3")
}

func oversizedMessage(c *cell) {
	c.open()
	c.SetUp(tinyBuffer, site.Keys{Database: "messages: {prefix: outbox, topic: '$NAME.{aggregatetype}'}"})
	c.Exec(`SELECT pg_logical_emit_message(true, 'outbox', format('{"id":"m","aggregatetype":"order","aggregateid":"a","payload":"%s"}', repeat('x', 600000)))`)
	c.Write("b1")
	hint := c.Run().AwaitState("failed")["hint"]
	c.Do(1, "dlq add m", "a logical message has no row")
	c.follow(hint, "lost")
	c.Expect("b1")
}

func oversizedAndDeleted(c *cell) {
	c.open()
	c.SetUp(tinyBuffer, site.Keys{Table: "progress: {by: delete}"})
	id := c.insertOversized("a")
	c.Write("b1")
	hint := c.Run().AwaitState("failed")["hint"]
	c.Do(1, "dlq add "+id, "polling deletes its row")
	c.follow(hint, "lost")
	c.Expect("b1")
}
