package scenarios

import (
	"encoding/json"
	"strings"

	"github.com/walferry/walferry/internal/testkit/site"
)

func pause(c *cell) {
	c.SetUp()
	bridge := c.Run()
	c.Write("a1")
	c.Expect("a1")
	c.Do(0, "pause", "paused: no walferry publishes")
	bridge.AwaitState("paused")
	c.Write("b1", "a2")
	c.Do(0, "find "+c.IDOf("a2"), ": waiting", "is paused")

	bridge.Stop()
	c.Run().AwaitState("paused")
	c.Do(1, "settle --assume-delivered", "the bridge is paused since", "walferry resume")
	c.Expect("a1")
	c.Do(0, "resume", "resumed")
	c.Expect("a1 a2 b1")
}

func find(c *cell) {
	c.SetUp()
	c.Write("a1", "a2")
	id, place := c.IDOf("a2"), "cannot be read back"
	if c.readable {
		place = "topic " + c.Topic() + ", " + c.place(2)
	}
	c.Do(0, "find "+id, ": waiting")
	c.Run()
	c.AwaitDo(0, "find "+id, ": delivered", place)
	c.Exec("DELETE FROM outbox")
	if c.readable {
		c.Do(0, "find "+id, place)
	} else {
		c.Do(1, "find "+id, ": unknown", place)
	}
}

func tail(c *cell) {
	insert := func(kind, key, payload string) {
		c.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ($1, $2, 'placed', $3)", kind, key, payload)
	}
	c.SetUp()
	c.Run()
	c.Write("a0")
	c.Expect("a0")
	all, some := c.Start("tail"), c.Start("tail", "--json", "--topic", c.Name+".o*", "--key", "a", "--count", "2")
	all.AwaitOutput("following")
	some.AwaitOutput("following")
	c.Write("a1")
	insert("order", "\x1b[2J", "[\n\"\u202e\"]")
	insert("invoice", "a", "3") // its topic is new
	all.AwaitOutput(".invoice")
	c.Write("a4")

	some.Exit(0)
	var got []string
	for line := range strings.Lines(some.Stdout()) {
		var event struct{ Value string }
		c.Check(json.Unmarshal([]byte(line), &event))
		got = append(got, event.Value)
	}
	if strings.Join(got, " ") != `"a1" "a4"` || !strings.Contains(some.Stdout(), c.IDOf("a1")) {
		c.T.Errorf("got %s, want the events a1 and a4", some.Stdout())
	}
	all.AwaitOutput(`key=a "a4"`)
	all.AwaitOutput(`key=\x1b[2J [\n"\u202e"]`)
	all.Stop()
	if strings.Count(all.Stdout(), "\n") != 4 {
		c.T.Errorf("got %s, want four lines", all.Stdout())
	}
	c.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE database = current_database() AND temporary")
	c.awaitDelivered("a4")
	if c.readable {
		c.Do(0, "tail --since 1h --key a --count 1 --topic "+c.Topic(), `key=a "a0"`)
	} else {
		c.Do(1, "tail --since 1h", "cannot be read back")
	}
}

// A reload ends a halt, and changes the records.
func reload(c *cell) {
	c.SetUp()
	c.Use(site.Keys{Table: "allowed_topics: [$NAME.other]"})
	bridge := c.Run()
	c.Write("a1")
	bridge.AwaitState("failed")
	c.Use()
	bridge.Reload("applied")
	c.Expect("a1")

	c.Use(site.Keys{Table: "headers: {kind: type}"})
	bridge.Reload("applied")
	bridge.AwaitOutput("the configuration is reloaded")
	c.Write("a2")
	c.Expect("a1 a2")
	if got := c.Broker.Messages(); got[0].Headers["kind"] != "" || got[1].Headers["kind"] != "placed" {
		c.T.Errorf("got %+v, want the header kind only after the reload", got)
	}
	bridge.Stop()
}
