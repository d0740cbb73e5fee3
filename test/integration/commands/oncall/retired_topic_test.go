package oncall

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// deskApart has a Postgres of its own, in which no open transaction of another test keeps a row.
func deskApart(t *testing.T, v variant) *desk {
	t.Parallel()
	d := newDesk(site.On(t, site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"autovacuum": "off"}})), v)
	d.partitions = 1
	return d
}

// expectIn waits until the topic for a kind of rows has exactly these payloads.
func (d *desk) expectIn(kind, want string) {
	d.T.Helper()
	topic := d.Name + "." + kind
	(&site.Deployment{Site: d.Site, Broker: brokers.KafkaTopic(d.Site, topic)}).ExpectIn(topic, want)
}

// expire removes all records of a kind, as retention does.
func (d *desk) expire(kind string) {
	ends := kadm.Offsets{}
	ends.Add(kadm.Offset{Topic: d.Name + "." + kind, At: -1})
	deleted, err := kadm.NewClient(d.client()).DeleteRecords(d.T.Context(), ends)
	d.Check(err)
	d.Check(deleted.Error())
}

func (d *desk) pruneLeaves(table, want string) {
	d.T.Helper()
	said := d.Do(0, "prune --keep 1ms")
	if got := d.Query("SELECT coalesce(string_agg(payload::text, ' ' ORDER BY payload::text), '') FROM " + table); got != want {
		d.T.Fatalf("prune has left %q, want %q: %s", got, want, said)
	}
}

// routeTo writes a configuration with another end of the topic's template.
func (d *desk) routeTo(template string) {
	d.configure(strings.Replace(d.entry("", dated), "{aggregatetype}", template, 1))
}

func TestADeletedTopicSparesTheOthers(t *testing.T) {
	t.Parallel()
	audited := variant{name: "audited", database: onKafka.database + ", audit: true", rest: exactlyOnce.rest}
	withMarks := variant{name: "marked", database: "source: poll, audit: true", table: marked.table, rest: kafkaKeys}
	for _, v := range []variant{onKafka, audited, polled, withMarks} {
		t.Run(v.name, func(t *testing.T) {
			d := deskApart(t, v)
			d.setUp(dated)
			bridge := d.Run()
			d.write("legacy", "a", "1")
			d.write("order", "a", "2")
			d.Do(0, "reconcile")
			bridge.Stop()
			d.expire("order")
			d.deleteNamed(d.Name+".legacy", false)
			d.Run().AwaitOutput("the topic was deleted")
			d.Do(0, "prune --keep 1ms --dry-run", "legacy was deleted", "would delete 1 row")
			d.Do(0, "repair --yes")
			d.expectIn("legacy", "1")
			d.write("order", "a", "3")
			d.expectIn("order", "3")
			d.Do(0, "reconcile")

			d.deleteNamed(d.Name+".legacy", false) // only the repair has published to this one
			left := "1"
			if v == withMarks { // the totals are those of the repair
				left = "1 2"
			}
			d.pruneLeaves("outbox", left)
		})
	}
}

// The bridge writes no further checkpoint, so the one that covers the rows must have the IDs of all their topics.
func TestADeletedTopicIsNoticedAfterItsFirstCheckpoint(t *testing.T) {
	t.Parallel()
	rarely := variant{name: "many topics", database: onKafka.database, rest: strings.Replace(kafkaKeys, "200ms", "1m", 1)}
	for v, topics := range map[variant]int{exactlyOnce: 3, rarely: 130} {
		t.Run(v.name, func(t *testing.T) {
			d := deskApart(t, v)
			d.setUp(dated)
			bridge := d.Run()
			d.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
				SELECT n, 'a', 'placed', '1' FROM generate_series(1, $1::int) n`, topics)
			if v == exactlyOnce {
				d.CaughtUp()
				bridge.Kill()
			} else {
				d.expectIn(fmt.Sprint(topics), "1")
				bridge.Stop()
			}

			var names []string
			for n := 1; n < topics; n++ {
				names = append(names, fmt.Sprint(d.Name, ".", n))
			}
			deleted, err := kadm.NewClient(d.client()).DeleteTopics(t.Context(), names...)
			d.Check(err)
			d.Check(deleted.Error())
			d.deleteNamed(fmt.Sprint(d.Name, ".", topics), false)
			d.rest = strings.Replace(d.rest, "interval: 1m", "interval: 200ms", 1)
			d.configure(d.entry("", dated))
			d.Run()
			d.pruneLeaves("outbox", strings.TrimSpace(strings.Repeat("1 ", topics)))
		})
	}
}

// walferry never publishes to the copy, so only the command can record its ID.
func TestADeletedTopicThatWasACopyKeepsItsRows(t *testing.T) {
	t.Parallel()
	for _, v := range []variant{onKafka, polled} {
		for _, command := range []string{"settle --assume-delivered", "repair --yes"} {
			t.Run(v.name+" "+command, func(t *testing.T) {
				d := deskApart(t, v)
				d.setUp(dated)
				bridge := d.Run()
				d.write("legacy", "a", "1")
				d.write("order", "a", "2")
				d.Do(0, "reconcile")
				bridge.Stop()
				topic := d.Name + ".legacy"
				consumer := d.client()
				consumer.AddConsumeTopics(topic)
				fetched := consumer.PollFetches(t.Context())
				d.Check(fetched.Err())
				consumer.PurgeTopicsFromClient(topic)
				d.deleteNamed(topic, true)
				site.Await(t, "the copy", func() error { // the broker may still give a client the former ID
					return d.client().ProduceSync(t.Context(), fetched.Records()...).FirstErr()
				})

				bridge = d.Run()
				bridge.AwaitOutput("was deleted")
				d.Do(0, command)
				d.expectIn("legacy", "1")
				d.Do(0, "prune --keep 1ms --dry-run", "would delete 2 rows")
				bridge.Stop()

				d.deleteNamed(topic, false)
				bridge = d.Run()
				d.Do(0, "prune --keep 1ms", topic+" was deleted", "deleted 1 row")
				bridge.AwaitOutput(topic + " was deleted")
				d.Start("doctor").AwaitOutput(topic + " was deleted after")
				d.Do(0, "repair --yes", "published 1 row")
				d.expectIn("legacy", "1")
			})
		}
	}
}

// twoTenants has the schemas a and b, each with its table and its topic.
func twoTenants(t *testing.T) *desk {
	d := deskApart(t, onKafka)
	for _, tenant := range []string{"a", "b"} {
		d.Exec("CREATE SCHEMA " + tenant + "; CREATE TABLE " + tenant + `.outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text,
			aggregateid text DEFAULT 'k', type text, payload json, created_at timestamptz DEFAULT now())`)
	}
	d.configure(strings.NewReplacer("table: outbox", "table: '*.outbox'", "{aggregatetype}", "{table.schema}").Replace(d.entry("", dated)))
	d.Do(0, "init")
	return d
}

// Only the WAL shows that the tenants have exchanged their names for a while.
func TestADeletedTopicKeepsTheRowsOfAFormerName(t *testing.T) {
	d := twoTenants(t)
	const exchange = "ALTER SCHEMA a RENAME TO c; ALTER SCHEMA b RENAME TO a; ALTER SCHEMA c RENAME TO b"
	d.Exec(exchange)
	d.Exec("INSERT INTO b.outbox (aggregatetype, payload) VALUES ('x', '1')")
	d.Exec(exchange)
	d.Run()
	d.expectIn("b", "1")
	d.CaughtUp()
	d.deleteNamed(d.Name+".b", false)
	d.pruneLeaves("a.outbox", "1")
}

func TestADeletedTopicKeepsItsRowsAcrossASwitchToTheWAL(t *testing.T) {
	d := deskApart(t, polled)
	d.setUp(dated)
	bridge := d.Run()
	d.write("legacy", "a", "1")
	d.write("order", "a", "2")
	d.Do(0, "reconcile")
	bridge.Stop()
	d.deleteNamed(d.Name+".legacy", false)
	d.Do(0, "switch-to-wal")
	d.database = "slot: walferry_$NAME, publication: walferry"
	d.table = "order_column: seq"
	d.configure(d.entry("", dated))
	d.Run().AwaitState("streaming")
	d.pruneLeaves("outbox", "1")
}

func TestADeletedTopicOfADroppedTenantSparesTheOthers(t *testing.T) {
	d := twoTenants(t)
	d.Run().AwaitState("streaming")
	d.Exec("INSERT INTO a.outbox (aggregatetype, payload) VALUES ('x', '1'); INSERT INTO b.outbox (aggregatetype, payload) VALUES ('x', '2')")
	d.Do(0, "reconcile")
	d.Exec("UPDATE a.outbox SET type = type; DROP SCHEMA b CASCADE")
	d.expire("a")
	d.deleteNamed(d.Name+".b", false)
	d.Do(0, "prune --keep 1ms --dry-run", ".b was deleted", "would delete 1 row")
	d.Do(0, "repair --yes")
	d.Exec("INSERT INTO a.outbox (aggregatetype, payload) VALUES ('x', '3')")
	d.expectIn("a", "3")
}

// In each case, event 1 goes to the topic legacy, and its row then names the topic order. Event 2 follows, and expires.
func TestADeletedTopicKeepsRowsThatNameAnotherNow(t *testing.T) {
	t.Parallel()
	edit := func(d *desk, bridge *site.Process) {
		d.routeTo("legacy")
		bridge.Reload("applied")
		d.write("order", "a", "1")
		d.Do(0, "reconcile")
		d.routeTo("{aggregatetype}")
		bridge.Reload("applied")
		bridge.AwaitState("streaming")
	}
	alter := func(sql string) func(*desk, *site.Process) {
		return func(d *desk, _ *site.Process) {
			d.write("legacy", "a", "1")
			d.Do(0, "reconcile")
			d.Exec(sql)
		}
	}
	const update = "UPDATE outbox SET aggregatetype = 'order'"
	for name, c := range map[string]struct {
		variant
		before string
		move   func(*desk, *site.Process)
		left   string
	}{
		"an edit that is taken back": {variant: onKafka, move: edit, left: "1"},
		"an edit with polling":       {variant: polled, move: edit, left: "1"},
		"an edit and an update":      {variant: onKafka, move: func(d *desk, p *site.Process) { edit(d, p); d.Exec(update) }, left: "1 2"},
		"an update":                  {variant: onKafka, move: alter(update), left: "1 2"},
		"an update with polling":     {variant: polled, move: alter(update), left: "1 2"},
		"a replaced column":          {variant: polled, move: alter("ALTER TABLE outbox DROP aggregatetype, ADD aggregatetype text DEFAULT 'order'"), left: "1 2"},
		"a renamed label": {
			variant: onKafka,
			before: `CREATE TYPE kind AS ENUM ('legacy'); CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype kind,
				aggregateid text, type text, payload json, created_at timestamptz DEFAULT now())`,
			move: alter("ALTER TYPE kind RENAME VALUE 'legacy' TO 'order'"),
		},
		"a retry with another file": {
			variant: variant{database: onKafka.database, table: "on_poison: dead_letter, allowed_topics: ['*.legacy']", rest: kafkaKeys},
			move: func(d *desk, bridge *site.Process) {
				d.write("order", "a", "1")
				d.Do(68, "reconcile", "open dead letter")
				d.routeTo("legacy")
				d.Do(0, "dlq retry")
				d.table = "on_poison: dead_letter"
				d.routeTo("{aggregatetype}")
				bridge.Reload("applied")
			},
			left: "1 2",
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := deskApart(t, c.variant)
			if c.before != "" {
				d.Exec(c.before)
			}
			d.setUp(dated)
			bridge := d.Run()
			bridge.AwaitState("streaming")
			c.move(d, bridge)
			d.write("order", "a", "2")
			d.expectIn("order", "2")
			d.expire("order")
			d.deleteNamed(d.Name+".legacy", false)
			if c.left == "" { // the time of a checkpoint decides whether row 2 is known to be newer than the change
				d.Exec("DELETE FROM outbox WHERE payload::text = '2'")
				c.left = "1"
			}
			d.pruneLeaves("outbox", c.left)
			d.Do(0, "repair --yes")
			d.expectIn("order", c.left)
		})
	}
}

func TestADeletedTopicIsRetiredByTheRunbook(t *testing.T) {
	d := deskApart(t, onKafka)
	d.setUp(dated)
	d.Run()
	d.write("legacy", "a", "1")
	d.write("order", "a", "2")
	d.Do(0, "reconcile")
	d.expire("order")
	page, err := os.ReadFile(repo.Path("docs/guides/migrations.md"))
	d.Check(err)
	_, steps, _ := strings.Cut(string(page), "\n## Retire a topic\n")
	steps, _, _ = strings.Cut(steps, "\n## ")
	commands := regexp.MustCompile("(?m)^\\d\\. Run `walferry (.*?)`").FindAllStringSubmatch(steps, -1)
	if len(commands) != 2 {
		t.Fatalf("got the commands %q, want one before the deletion and one after it", commands)
	}
	d.Do(0, commands[0][1]+" --yes")
	d.deleteNamed(d.Name+".legacy", false)
	d.Do(0, commands[1][1])
	d.pruneLeaves("outbox", "")
	d.write("order", "a", "3")
	d.expectIn("order", "3")
}
