package scenarios

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/site"
)

// Whatever a writer puts into a column, the row is delivered or becomes a dead letter.
func oddValues(c *cell) {
	c.Exec(`CREATE TABLE outbox (id text DEFAULT gen_random_uuid(), aggregatetype text DEFAULT 'order', aggregateid text DEFAULT gen_random_uuid(),
		type text DEFAULT 'placed', payload text DEFAULT '"x"', meta text, at text, trace text, n bigserial PRIMARY KEY,
		xid xid8 NOT NULL DEFAULT pg_current_xact_id())`)
	c.SetUp(letters, ordered, site.Keys{Table: "columns: {headers: meta, timestamp: at, tracecontext: trace}, headers: {kind: type}"})
	values := []string{
		"NULL", "''", "' '", "'.'", "'a..b'", "'*'", "'>'", "'#'", `E'a\r\nb: c'`, `E'\u202e\u009b'`, "'müller'", "'-1'", "'9999-12-31'", "'0001-01-01'",
		"repeat('x', 256)", "repeat('ü', 40000)", "repeat('x', 1100000)", "repeat('[', 20000)",
		`'{"": ""}'`, `'{"a b\n": "\u0000"}'`, "json_build_object(repeat('n', 300), 1)", "json_build_object('n', repeat('v', 200000))",
	}
	conn, rows := c.Connect(), 1
	for _, column := range []string{"id", "aggregatetype", "aggregateid", "type", "payload", "meta", "at", "trace"} {
		for _, value := range values {
			_, err := conn.Exec(c.T.Context(), fmt.Sprintf("INSERT INTO outbox (%s) VALUES (%s)", column, value))
			c.Check(err)
			rows++
		}
	}
	c.Write("z1")
	bridge := c.Run()
	site.Await(c.T, "all rows", func() error {
		if status := bridge.AwaitStatus(); status["state"] == "failed" {
			c.T.Fatalf("the bridge has halted: %v", status["last_error"])
		}
		delivered, dead := len(c.Broker.Messages()), strings.Count(c.Do(0, "dlq list"), "public.outbox")
		if delivered+dead != rows {
			return fmt.Errorf("of %d rows, %d are delivered and %d are dead letters", rows, delivered, dead)
		}
		return nil
	})
}

// rewrite replaces a part of the configuration file.
func (c *cell) rewrite(old, with string) {
	c.T.Helper()
	text, err := os.ReadFile(c.Path)
	c.Check(err)
	if !strings.Contains(string(text), old) {
		c.T.Fatalf("the configuration has no %q", old)
	}
	c.Configure(strings.Replace(string(text), old, with, 1))
}

// The largest dead letter has the size of max_buffered, and not that of a database's share of it.
func largeLetters(c *cell) {
	c.SetUp(letters)
	if !c.oneWriter { // a file takes the events of one database
		other := site.New(c.T)
		keys := strings.ReplaceAll("name: $NAME, "+c.Source.Keys.Database, "$NAME", other.Name)
		c.rewrite("}]}],", fmt.Sprintf("}]}, {%s, dsn: '%s', outbox: [{table: outbox, topic: $NAME.other}]}],", keys, other.DSN))
		c.Do(0, "init")
	}
	insert := strings.Replace(site.InsertOutbox, "$2", "to_json(repeat('x', $2))", 1)
	c.Exec(insert, "a", 5<<20)
	c.Write("b1")
	c.Exec(insert, "c", 9<<20)
	c.Write("b2")
	c.Run().AwaitState("failed", "max_buffered (8.0 MiB)")
	c.Expect("b1")
	c.Do(0, "dlq add --database "+c.Name+" "+position.FindString(c.Do(0, "dlq show", "max_buffered (8.0 MiB)")))
	c.Expect("b1 b2")
}

// Kafka takes . and _ in the names of topics for the same.
func reservedNames(c *cell) {
	insert := strings.Replace(site.InsertOutbox, "'order'", "$3", 1)
	c.SetUp(letters, small)
	c.rewrite(c.Name+"-dead", c.Name+"_dead")
	c.Exec(insert, "a", `"a1"`, "dead")
	c.Write("b1!", "c1")
	bridge := c.Run()
	c.Expect("c1")
	c.AwaitDo(0, "dlq list", "for walferry alone", c.IDOf("b1!"))
	bridge.Stop()

	client, err := kgo.NewClient(kgo.SeedBrokers(site.Kafka(c.T)...))
	c.Check(err)
	defer client.Close()
	_, err = kadm.NewClient(client).CreateTopic(c.T.Context(), 1, 1, nil, c.Name+".taken")
	c.Check(err)
	c.rewrite(c.Name+"_dead", c.Name+"_taken")
	c.Do(0, "init --accept-gap") // polling notices the new place
	c.Write("d1!")
	if hint := fmt.Sprint(c.Run().AwaitState("failed", "kafka.dead_letter_topic")["hint"]); strings.Contains(hint, "dlq add") {
		c.T.Errorf("the hint blames the event: %s", hint)
	}
}

func TestScenarioOfReservedNames(t *testing.T) {
	t.Parallel()
	for _, source := range allSources {
		inCell(t, source, toKafka, func(c *cell) {
			c.open()
			reservedNames(c)
		})
	}
}
