package restart

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// cluster is a deployment whose entries a, b, c and so on each have a database.
type cluster struct {
	*site.Site
	pg      *servers.PG // of the first entry
	broker  site.Broker
	entries []*site.Deployment
}

// layout says what a cluster has. The zero value of each field is the usual case.
type layout struct {
	sources  []site.Source
	broker   func(*site.Site) site.Broker // Kafka
	settings map[string]string            // of Postgres
	retain   string
	kafka    string // more keys of the section kafka, each with a comma after it
	top      string // a further line of the file
	// apart is the number of the last entries that are on a server of their own.
	apart int
}

func wal(entries int) []site.Source { return slices.Repeat([]site.Source{site.WAL}, entries) }

func nameOf(entry int) string {
	if entry < 26 {
		return string(rune('a' + entry))
	}
	return fmt.Sprint("z", entry)
}

func newCluster(t *testing.T, l layout) *cluster {
	t.Helper()
	c := &cluster{}
	pg := site.Postgres(t, servers.PostgresOptions{Settings: l.settings})
	c.pg = pg
	var databases []string
	for i, source := range l.sources {
		if i >= len(l.sources)-l.apart {
			pg = site.Postgres(t, servers.PostgresOptions{})
		}
		s := site.On(t, pg)
		c.Site = cmp.Or(c.Site, s)
		c.entries = append(c.entries, &site.Deployment{Site: s, Source: source})

		keys := strings.ReplaceAll(source.Keys.Database, "$NAME", s.Name)
		if !source.Polls {
			keys += ", retain: " + cmp.Or(l.retain, "{max_bytes: 1GiB}")
		}
		table := strings.TrimSuffix("table: outbox, topic: $NAME."+nameOf(i)+", "+source.Keys.Table, ", ")
		databases = append(databases, fmt.Sprintf("{name: %s, dsn: '%s', %s, outbox: [{%s}]}", nameOf(i), s.DSN, keys, table))
	}

	c.broker = brokers.Kafka(c.Site)
	if l.broker != nil {
		c.broker = l.broker(c.Site)
	}
	keys := c.broker.Keys()
	c.Configure(fmt.Sprintf("databases: [%s]\nsink: {%s}\ncheckpoint: {%s}\n%s", strings.Join(databases, ",\n  "), keys.Sink,
		strings.TrimSuffix("interval: 100ms, "+keys.Checkpoint, ", "), strings.Replace(keys.Top, "kafka: {", "kafka: {"+l.kafka, 1)+"\n"+l.top))
	c.Do(0, "init")
	c.broker.Listen()
	return c
}

// file returns the configuration.
func (c *cluster) file() string {
	text, err := os.ReadFile(c.Path)
	c.Check(err)
	return string(text)
}

// write gives each entry these events.
func (c *cluster) write(texts ...string) {
	c.T.Helper()
	for _, d := range c.entries {
		d.Write(texts...)
	}
}

// settle waits until the checkpoints cover all events.
func (c *cluster) settle() {
	c.T.Helper()
	for i, d := range c.entries {
		if !d.Source.Polls {
			d.CaughtUp()
			continue
		}
		site.Await(c.T, "the polled rows", func() error {
			if got, want := fmt.Sprint(len(c.messages(i, live))), d.Query("SELECT count(*) FROM outbox"); got != want {
				return fmt.Errorf("got %s of %s", got, want)
			}
			return nil
		})
	}
}

// started runs walferry, publishes a0 in each entry, saves start, and publishes the events.
func (c *cluster) started(texts ...string) *site.Process {
	c.T.Helper()
	leader := c.Run()
	c.write("a0")
	c.settle()
	if !c.entries[0].Source.Polls {
		c.Do(0, "checkpoint save start")
	}
	c.write(texts...)
	c.settle()
	return leader
}

func anyMessage(site.Message) bool { return true }
func replayed(m site.Message) bool { return m.Headers["walferry-replay-id"] != "" }
func live(m site.Message) bool     { return !replayed(m) }

// messages returns some of those of an entry, in any topic.
func (c *cluster) messages(entry int, wanted func(site.Message) bool) []site.Message {
	return slices.DeleteFunc(c.broker.Messages(), func(m site.Message) bool {
		return !strings.HasSuffix(m.Topic, "."+nameOf(entry)) || !wanted(m)
	})
}

// expectReplayed takes the replayed events of each entry. Those of a key must be in order.
func (c *cluster) expectReplayed(want ...string) {
	c.T.Helper()
	for entry := range c.entries {
		messages := c.messages(entry, replayed)
		slices.SortStableFunc(messages, func(a, b site.Message) int {
			return cmp.Or(strings.Compare(a.Key, b.Key), len(a.Topic)-len(b.Topic)) // the live topic first
		})
		var got []string
		for _, m := range messages {
			got = append(got, m.Text())
		}
		if strings.Join(got, " ") != want[entry] {
			c.T.Fatalf("entry %s: got the replayed events %q, want %q", nameOf(entry), got, want[entry])
		}
	}
}

// expectLast waits until the keys of the first entry end with these events.
func (c *cluster) expectLast(want string) {
	c.T.Helper()
	site.Await(c.T, "the last event of each key", func() error {
		last := map[string]string{}
		for _, m := range c.messages(0, anyMessage) {
			last[m.Key] = m.Text()
		}
		for text := range strings.FieldsSeq(want) {
			if last[text[:1]] != text {
				return fmt.Errorf("got %v, want %s", last, want)
			}
		}
		return nil
	})
}

// awaitReplayed waits until an entry has more than n replayed events.
func (c *cluster) awaitReplayed(entry, n int) {
	c.T.Helper()
	site.Await(c.T, "replayed events", func() error {
		if got := len(c.messages(entry, replayed)); got <= n {
			return fmt.Errorf("got %d, want more than %d", got, n)
		}
		return nil
	})
}

// shell starts a command line as if a person had pasted it.
func (c *cluster) shell(line string) *site.Process {
	cmd := exec.Command("sh", "-c", `walferry() { exec "$0" "$@"; }; `+line, cmp.Or(c.Binary, site.Binary(c.T)))
	cmd.Dir = c.Dir
	cmd.Env = append([]string{"WALFERRY_CONFIG=" + c.Path, "SITE_ADMIN="}, c.Env...)
	return site.Launch(c.T, cmd, io.Discard)
}

// refuse runs a command that must fail with 1, and returns its output.
func (c *cluster) refuse(line string, parts ...string) string {
	c.T.Helper()
	p := c.Start(strings.Fields(line)...)
	p.Exit(1, parts...)
	return p.Output()
}

var advisedReplay = regexp.MustCompile("`(walferry replay -[^`]*)`")

// advice returns the replays that a text advises. There must be one.
func (c *cluster) advice(text string) (commands []string) {
	c.T.Helper()
	for _, found := range advisedReplay.FindAllStringSubmatch(text, -1) {
		commands = append(commands, found[1])
	}
	if commands == nil {
		c.T.Fatalf("got no command in %s", text)
	}
	return commands
}

// report is a part of `status --json`.
type report struct {
	Pause *struct {
		Reason string
		Replay *struct{ ID string }
	}
	Replays []struct {
		ID      string
		Running bool
	}
}

func (c *cluster) status() (reports []report) {
	c.T.Helper()
	c.Check(json.Unmarshal([]byte(c.Do(0, "status --json --ignore-halt")), &reports))
	return reports
}

// expectNothingLeft fails if an entry has a pause or an unfinished replay.
func (c *cluster) expectNothingLeft() {
	c.T.Helper()
	for i, r := range c.status() {
		if r.Pause != nil || len(r.Replays) > 0 {
			c.T.Errorf("entry %s: got the pause %v and the replays %v, want neither", nameOf(i), r.Pause, r.Replays)
		}
	}
}

// kill kills a replay, and waits until Postgres has noticed.
func (c *cluster) kill(replay *site.Process) {
	c.T.Helper()
	if replay.Ended() {
		c.T.Fatalf("the replay has ended before its kill: %s", replay.Output())
	}
	replay.Kill()
	c.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE temporary")
}

// expire makes the retention slot of an entry release all published WAL.
func (c *cluster) expire(entry int) {
	c.T.Helper()
	d := c.entries[entry]
	d.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1 || '_retain'", d.Name)
	d.Exec("SELECT pg_replication_slot_advance(slot_name || '_retain', confirmed_flush_lsn) FROM pg_replication_slots WHERE slot_name = $1", d.Name)
}

// versions returns the texts of n events for each key, such as a1 b1 a2 b2.
func versions(keys string, n int) (texts []string) {
	for version := 1; version <= n; version++ {
		for _, key := range keys {
			texts = append(texts, fmt.Sprintf("%c%d", key, version))
		}
	}
	return texts
}
