package scenarios

import (
	"regexp"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/site"
)

// position matches the position of an event, of either source.
var position = regexp.MustCompile(`\d+/\d+/[0-9A-F]+/[0-9A-F]+/\d+|row/\d+`)

func halt(c *cell) {
	c.SetUp(small)
	c.Write("a1", "b1!", "a2")
	bridge := c.Run()
	bridge.AwaitState("failed")
	c.Expect("a1")
	c.Do(1, "status --admin-listen "+bridge.Admin, ": halted: ")
	at := position.FindString(c.AwaitDo(0, "dlq show", "dlq add"))
	if said := c.Do(0, "dlq add "+at); c.lettersInPostgres() != strings.Contains(said, "table walferry_state.dead_letters") {
		c.T.Errorf("dlq add does not say where the event goes: %s", said)
	}
	c.Expect("a1 a2")
	c.AwaitDo(0, "dlq show", "no halt is recorded")
	c.AwaitDo(0, "dlq list", at, ": 1\n")
	bridge.Stop()

	c.Use()
	c.stream()
	c.Do(0, "dlq retry", "1 published")
	c.Expect("a1 a2 b1!")
}

func parkedKeys(c *cell) {
	c.SetUp(parking, small)
	bridge := c.Run()
	c.Write("a1", "b1!", "c1!", "c2", "a2")
	c.awaitDelivered("a2")
	c.Expect("a1 a2")
	c.Do(0, "dlq list", ": 3\n")
	c.pruneUntil("b1! c1! c2")
	bridge.Stop()

	c.Use(parking)
	c.stream()
	c.Do(0, "dlq retry")
	c.Write("c3")
	c.Expect("a1 a2 b1! c1! c2 c3")
	c.Do(0, "dlq list", ": 0\n")
	c.pruneUntil("")
}

func purge(c *cell) {
	c.SetUp(letters, small)
	bridge := c.Run()
	c.Write("a1!", "b1!", "c1")
	c.awaitDelivered("c1")
	id, first := c.IDOf("a1!"), position.FindString(c.Do(0, "dlq list", ": 2\n"))
	c.Do(1, "dlq retry --discard "+first, "1 discarded, 1 left")

	stored := func(want string) {
		if c.lettersInPostgres() {
			c.AwaitQuery(want, `SELECT string_agg(substring(encode(wal, 'escape') FROM '"([ab]1!)  '), ' ' ORDER BY number) FROM walferry_state.dead_letters`)
		}
	}
	stored("a1! b1!")
	c.Do(0, "dlq purge", "the events of 1 closed")
	stored("b1!")
	c.Do(0, "dlq purge", "the events of 0 closed")
	c.Do(0, "find "+id, ": discarded")
	if said := c.Do(0, "dlq list"); strings.Count(said, "public.outbox") != 1 {
		c.T.Errorf("want one open letter: %s", said)
	}

	// Another row with that id is another event.
	c.Exec("DELETE FROM outbox WHERE id = $1", id)
	c.Exec(`INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES ($1, 'order', 'a', 'placed', '"a2"')`, id)
	c.awaitDelivered("a2")
	bridge.Stop()

	c.Use(letters)
	c.Do(0, "dlq retry", "1 published")
	c.Expect("a2 b1! c1")
}

// Without its dead letter, the row is the only copy of an event.
func deletedLetters(c *cell) {
	c.keepStateInPostgres()
	c.SetUp(letters, small)
	bridge := c.Run()
	c.Write("a1!", "b1")
	c.pruneUntil("a1!")
	bridge.Stop()
	c.Exec("DELETE FROM walferry_state.writers WHERE job = 'letters/1'") // as if a release had added the letter
	bridge = c.stream()

	c.Exec("DELETE FROM walferry_state.dead_letters")
	c.Do(0, "prune --keep 1ms", "not known to be delivered")
	c.pruneUntil("a1!")
	c.Do(0, "settle --assume-delivered")
	c.pruneUntil("")

	c.Write("c1!", "d1")
	c.pruneUntil("c1!")
	c.Exec("TRUNCATE walferry_state.dead_letters RESTART IDENTITY")
	c.Do(0, "prune --keep 1ms", "not known to be delivered", "dead letters were deleted")
	c.pruneUntil("c1!")
	if c.readable {
		bridge.Stop()
		c.Use(letters)
		c.stream()
		c.Do(0, "reconcile --repair")
		c.Expect("b1 c1! d1")
		c.pruneUntil("")
	}
}

// The database takes a character that has no form in UTF-8, so Postgres cannot send it.
func skip(c *cell) {
	c.Exec("CREATE DATABASE " + c.Name + "_1252 ENCODING 'WIN1252' TEMPLATE template0")
	c.DSN = strings.Replace(c.DSN, c.Name, c.Name+"_1252", 1)
	c.T.Cleanup(c.dropSlots)
	c.SetUp()
	insert := func(payload string) string {
		return "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'a', 'placed', to_json(" + payload + "::text));"
	}
	c.Write("a1")
	c.Exec(insert("'a2'") + insert("chr(129)") + insert("'a3'"))
	c.Write("a4")
	c.Do(65, "run --exit-on-poison", "dlq show")
	c.Do(0, "dlq skip "+position.FindString(c.Do(0, "dlq show", "dlq skip")), "lost: the row of public.outbox")
	c.Run()
	if c.readable {
		c.Expect("a1 a2 a3 a4")
	} else { // nothing tells which rows of the transaction the broker has
		c.Expect("a1 a2 a2 a3 a4")
	}
}

func lettersOfConsumers(c *cell) {
	c.SetUp()
	c.Do(1, "dlq list missing", "Config.DeadLetters")
	c.Do(1, "dlq replay missing --group billing", "Config.DeadLetters")
	if !c.isKafka { // test/services has the letters of real consumers, on each broker
		return
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(site.Kafka(c.T)...), kgo.MetadataMinAge(100e6))
	c.Check(err)
	defer client.Close()
	topic := c.Name + "-billing"
	_, err = kadm.NewClient(client).CreateTopic(c.T.Context(), 1, 1, nil, topic)
	c.Check(err)
	letter := &kgo.Record{Topic: topic, Key: []byte("a"), Value: []byte("a1")}
	for name, value := range map[string]string{"id": "4711", "consume-group": c.Name, "consume-topic": c.Topic(), "consume-partition": "0", "consume-offset": "0"} {
		letter.Headers = append(letter.Headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
	}
	c.Check(client.ProduceSync(c.T.Context(), letter).FirstErr())

	c.Do(0, "dlq list "+topic, "4711")
	c.Do(0, "dlq replay "+topic+" --group "+c.Name)
	c.ExpectIn(c.Name+".replay", "a1")
}

// prune purges a dead letter only when it is closed and old. What stays of it still tells that its row was discarded.
func purgeByAge(c *cell) {
	c.SetUp(letters, small)
	bridge := c.Run()
	c.Write("a1!", "b1!", "c1")
	c.awaitDelivered("c1")
	id := c.IDOf("a1!")
	c.AwaitDo(0, "dlq discard "+id)
	if said := c.Do(0, "prune --keep 1h"); strings.Contains(said, "closed dead letter") {
		c.T.Errorf("prune has purged a young dead letter: %s", said)
	}
	c.Do(0, "prune --keep 1ms --dry-run", "would delete the events of 1 closed")
	c.Do(0, "prune --keep 1ms", "deleted the events of 1 closed")
	c.Do(0, "dlq purge", "the events of 0 closed")
	c.Do(0, "find "+id, ": discarded")
	c.pruneUntil("b1!")
	c.Write("d1!")
	c.AwaitDo(0, "dlq list", ": 2\n")
	c.AwaitDo(0, "dlq discard "+c.IDOf("d1!"))
	c.pruneUntil("b1!") // with Kafka, the open letter is in the way of the purge

	bridge.Stop() // with a file, it would do the retry itself, under its old limit
	c.Use(letters)
	c.Do(0, "dlq retry", "1 published")
	c.stream()
	c.Expect("b1! c1")
	c.Do(0, "prune --keep 1ms", "deleted the events of")
	c.Do(0, "dlq purge", "the events of 0 closed")
	c.pruneUntil("")
}
