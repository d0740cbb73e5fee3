package scenarios

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// insert writes a row with a text as its payload, whose first letter is the key.
func (c *cell) insert(table, id, kind, text string) {
	c.T.Helper()
	c.Exec("INSERT INTO "+table+" VALUES ($1, $2, $3, 'placed', to_json($4::text))", id, kind, text[:1], text)
}

func uuid(n int) string { return fmt.Sprintf("0199c2b0-7c2e-7000-8000-%012d", n) }

// result runs a command with --json, whose standard output must be nothing but one JSON value.
func result[T any](c *cell, code int, line string, parts ...string) (v T) {
	c.T.Helper()
	said := c.Do(code, line+" --json", parts...)
	if err := json.Unmarshal([]byte(said), &v); err != nil {
		c.T.Fatalf("%s --json prints %s: %v", line, said, err)
	}
	return v
}

var onlyOrders = site.Keys{Table: "allowed_topics: ['$NAME.order']"}

// A bad row is named by table, id and column, and its id is all that the commands need.
func badRows(c *cell) {
	c.SetUp(small, onlyOrders, site.Keys{Table: "park_keys: true"})
	c.Exec("ALTER TABLE outbox ALTER aggregateid DROP NOT NULL")
	c.insert("outbox", uuid(0), "private line", "a-private")
	c.insert("outbox", uuid(1), "order", "b-private"+strings.Repeat(" ", 5000))
	c.Exec(`INSERT INTO outbox VALUES ($1, 'order', NULL, 'placed', '"private"')`, uuid(2))
	c.Write("a2", "c1")
	bridge := c.Run()
	for i, column := range []string{"aggregatetype", "payload", "aggregateid"} {
		c.AwaitDo(0, "dlq show "+uuid(i), "halted before", "public.outbox", "column  "+column)
		bridge.AwaitState("failed", "in public.outbox; column "+column, uuid(i))
		c.Do(1, "dlq add "+uuid(9), "has not halted before an event with the id")
		result[any](c, 0, "dlq add "+strings.ToUpper(uuid(i)), `"column": "`+column)
	}
	c.awaitDelivered("c1")
	c.AwaitDo(0, "dlq show", "no halt is recorded", uuid(0), "column  aggregatetype", "column  payload", "column  aggregateid", ": parked")
	c.Do(0, "dlq list --database "+c.Name, ": 4\n")
	c.Do(1, "dlq show "+uuid(9), "walferry find")
	c.Do(1, "dlq discard "+uuid(0)+" "+uuid(9), "nothing was retried or discarded")

	c.Do(0, "dlq discard "+uuid(0)+" "+uuid(1), "0 published, 2 discarded, 2 left", "1 event is still parked")
	c.Do(0, "dlq discard "+uuid(0), "0 discarded")
	result[any](c, 0, "dlq show "+uuid(0), `"state": "discarded"`)
	c.Expect("c1")
	result[any](c, 0, "dlq retry --discard "+uuid(2), `"published": 1`, `"discarded": 1`)
	c.Expect("a2 c1")
	c.Do(0, "dlq show", "no dead letter is open")
	if strings.Contains(c.Said(), "private") {
		c.T.Error("walferry has printed a value of a row")
	}
}

// Two tables have the same ids.
func namesakes(c *cell) {
	c.SetUp(letters, onlyOrders, site.Keys{Table: "}, {table: other, topic: '$NAME.{aggregatetype}'"}, letters, onlyOrders)
	c.insert("outbox", uuid(1), "order", "a1")
	c.insert("other", uuid(1), "order", "b1")
	c.insert("outbox", uuid(2), "invoice", "c1")
	c.insert("other", uuid(2), "invoice", "d1")
	bridge := c.Run()
	c.Expect("a1 b1")
	c.AwaitDo(0, "dlq list", ": 2\n")
	bridge.Stop()

	c.Do(1, "dlq discard "+uuid(2), "several dead letters", "public.outbox", "public.other")
	c.Do(0, "dlq discard "+position.FindString(c.Do(0, "dlq show "+uuid(2), "public.outbox", "public.other")), "1 discarded, 1 left")
	c.Do(1, "dlq discard "+uuid(2), "several dead letters")

	c.Do(1, "replay --id "+uuid(1), "is ambiguous", "--table")
	c.Do(0, "replay --table other --id "+uuid(1), "replayed 1 row\n")
	c.ExpectIn("replay."+c.Topic(), "b1")
}

// found returns the ids and states that `find` prints.
func (c *cell) found(flags string) (all string) {
	c.T.Helper()
	for _, e := range result[[]struct{ Events []struct{ ID, State string } }](c, 0, "find "+flags)[0].Events {
		all += e.ID[len(e.ID)-1:] + " " + e.State + ";"
	}
	return all
}

func oneKey(c *cell) {
	c.SetUp()
	for i, text := range []string{"a1", "b1\u009b\u202e", "a2"} {
		c.insert("outbox", uuid(i+1), "order", text)
	}
	c.insert("outbox", uuid(4), "invoice", "a3")
	bridge := c.Run()
	c.awaitDelivered("a3")
	c.awaitReplayable("a3")
	if c.oneWriter {
		bridge.Stop()
	}
	result[any](c, 0, "replay --key a --in-place --topic "+c.Topic(), `"events": 2`)
	c.Do(0, "replay --in-place --id "+uuid(4), "replayed 1 row\n")
	c.Do(1, "replay --in-place --key nobody", "nothing in the outbox tables matches")
	c.Do(1, "replay --in-place --id 4711", `has the id "4711"`)
	if !c.oneWriter {
		bridge.Stop()
	}
	if lines := c.Do(0, "replay --key b --to stdout"); !strings.Contains(lines, `b1\u009b\u202e`) || strings.Count(lines, "\n") != 1 {
		c.T.Errorf("got %q, want one line without control characters", lines)
	}

	c.insert("outbox", uuid(5), "order", "a4")
	c.insert("outbox", uuid(6), "order", "a5")
	c.Do(1, "replay --in-place --id "+uuid(6), "1 row was left out") // it would overtake a4
	c.Expect("a1 b1\u009b\u202e a2 a1 a2")
	c.ExpectIn(c.Name+".invoice", "a3 a3")

	c.Exec("DELETE FROM outbox WHERE id = $1", uuid(1))
	want := "3 delivered;5 waiting;6 waiting;"
	if c.readable {
		want = "1 delivered;" + want
	}
	if got := c.found("--key a --topic " + c.Topic()); got != want {
		c.T.Errorf("got %s, want %s", got, want)
	}
	c.Do(1, "find --key nobody", "unknown")
	c.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type) SELECT 'order', 'many', 'placed' FROM generate_series(1, 21)")
	if said := c.Do(0, "find --key many", "only the latest"); strings.Count(said, ": waiting") != 20 {
		c.T.Errorf("want 20 events: %s", said)
	}
}

// A replay from the WAL keeps its selection when it is resumed.
func selectiveReplay(c *cell) {
	c.SetUp(retaining)
	bridge := c.stream()
	c.Do(0, "checkpoint save start")
	c.Write("a1", "b1", "a2", "b2")
	id := c.IDOf("b2")
	c.Exec("DELETE FROM outbox")
	c.CaughtUp()
	bridge.Stop()
	c.Do(0, "replay --from start --id "+id, "replayed 1 event of 1 transaction")
	c.ExpectIn("replay."+c.Topic(), "b2")

	slow := c.Start("replay", "--from", "start", "--key", "a", "--rate", "0.0001")
	c.ExpectIn("replay."+c.Topic(), "b2 a1")
	slow.Signal(syscall.SIGTERM)
	slow.Exit(1, "--resume")
	c.Do(0, "replay --rate 0 "+regexp.MustCompile(`--resume \w+`).FindString(c.AwaitDo(0, "replay window", "--resume")))
	var got []string
	site.Await(c.T, "the rest of the replay", func() error {
		got = nil
		for _, m := range c.Broker.Messages() {
			if m.Topic == "replay."+c.Topic() {
				got = append(got, m.Text())
			}
		}
		first := slices.Index(got, "b2") // of the first replay
		got = slices.Delete(got, first, first+1)
		if !slices.Equal(slices.Compact(got), []string{"a1", "a2"}) { // a1 may be repeated
			return fmt.Errorf("got %s, want a1 and a2", got)
		}
		return nil
	})
	if said := c.Do(0, "replay window"); strings.Contains(said, "--resume") {
		c.T.Errorf("the replay is not finished: %s", said)
	}
}

// A row that was replayed alone says nothing about the rows before it.
func replayBeforeARecovery(c *cell) {
	c.DSN = site.On(c.T, site.Postgres(c.T, servers.PostgresOptions{})).DSN // a transaction of another test would make the rows look newer
	c.SetUp()
	c.Do(0, "drop --yes")
	c.Write("a1", "b1")
	c.Do(0, "init --accept-gap") // unlike --no-backfill, it leaves the older row to a repair
	c.Do(0, "replay --key b --in-place")
	c.dropSlots()
	if said := c.Do(0, "recover"); c.readable && !strings.Contains(said, "older rows may be missing too") {
		c.T.Errorf("recover does not warn: %s", said)
	}
	c.stream()
	c.pruneUntil("a1 b1")
	c.Expect("b1")
}

func newHeader(c *cell) {
	kind := site.Keys{Table: "headers: {kind: aggregatetype}"}
	c.SetUp()
	bridge := c.Run()
	c.Write("a1", "a2")
	c.awaitDelivered("a2")
	c.Use(kind)
	c.Do(0, "reconcile", "2 records are older than the first use of header kind")
	bridge.Stop()
	bridge = c.Run()
	c.Write("a3", "a4")
	c.awaitDelivered("a4")
	c.Do(0, "reconcile", "tables and topics agree")

	c.Use() // as an instance with the old configuration does
	bridge.Stop()
	c.Run()
	c.Write("a5")
	c.awaitDelivered("a5")
	c.Use(kind)
	c.Exec(`SET session_replication_role = replica; UPDATE outbox SET payload = '0', aggregateid = 'b' WHERE payload::text = '"a3"'`)
	c.Do(exitDefects, "reconcile --report defects", "1 record differs from its row in: key", "in: value", "1 record differs from its row in: header kind")
	report, err := os.ReadFile(filepath.Join(c.Dir, "defects"))
	if got := string(report); !strings.Contains(got, `"differs":["key","value"]`) || !strings.Contains(got, `"differs":["header kind"]`) {
		c.T.Errorf("got the report %s, %v", got, err)
	}
}
