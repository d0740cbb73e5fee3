package scenarios

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/walferry/walferry/internal/testkit/aged"
	"github.com/walferry/walferry/internal/testkit/site"
)

// broker is a column of the table. A file adds one to allBrokers in its init function, and needs to touch no other file.
type broker struct {
	name string // as `config new --sink` takes it
	// start returns the broker of one Site. It may set the Site's Binary.
	start func(*site.Site) site.Broker
	// startBreakable returns a broker that no other test uses, and a function that kills and restarts it. It is nil if there is no server to kill.
	startBreakable func(*site.Site) (_ site.Broker, crash func())

	isKafka      bool
	consumers    bool // the module consume runs on it
	partitions   bool // a column may choose the partition
	readable     bool // walferry can read it back
	deduplicates bool // it drops an event that a bridge sends again after a crash
	oneWriter    bool // commands publish only while no bridge runs
	slow         bool // on a busy machine, it takes only some 30 events a second
	// place is how `find` names the place of the nth message of the key a, from 1 on. It is nil if the broker is not readable.
	place func(n int) string
}

var (
	allBrokers []broker
	allSources = []site.Source{site.WAL, site.Polling}
)

var (
	cells  = flag.String("cells", "", "run only the cells whose names match this `regexp`, such as poll-nats")
	sample = flag.Bool("sample", false, "give each destination but Kafka only one of the sources in each scenario")
	old    = flag.Bool("aged", false, "fill each store with a year's state and with 49 other databases, right after init")

	offeredCells, chosenCells atomic.Int64
)

func TestMain(m *testing.M) {
	code := site.Main(m)
	if offeredCells.Load() > 0 && chosenCells.Load() == 0 {
		fmt.Fprintf(os.Stderr, "no cell matches %q: a name is a source and a broker, such as wal-kafka or poll-nats\n", *cells)
		code = 1
	}
	os.Exit(code)
}

// cell is a deployment with one source and one broker.
type cell struct {
	*site.Deployment
	broker
}

// inEachCell runs a test with each broker and its sources.
func inEachCell(t *testing.T, test func(*cell), needs ...need) {
	t.Parallel()
	for _, b := range allBrokers {
		for _, source := range sourcesFor(t, b, needs...) {
			inCell(t, source, b, test)
		}
	}
}

// sourcesFor returns the sources with which a test meets a broker.
// In a sample, Kafka has all of them, and they take turns with the other brokers.
// There a source that meets the needs comes first, because the other cell only tests a refusal.
func sourcesFor(t *testing.T, b broker, needs ...need) []site.Source {
	if !*sample || b.isKafka {
		return allSources
	}
	able := slices.DeleteFunc(slices.Clone(allSources), func(source site.Source) bool {
		c := &cell{&site.Deployment{Source: source}, b}
		return slices.ContainsFunc(needs, func(n need) bool { return !n.met(c) })
	})
	if len(able) == 0 {
		able = allSources
	}
	column := slices.IndexFunc(allBrokers, func(other broker) bool { return other.name == b.name })
	turn := (len(t.Name()) + column) % len(able)
	return able[turn : turn+1]
}

func inCell(t *testing.T, source site.Source, b broker, test func(*cell)) {
	name := source.Name + "-" + b.name
	offeredCells.Add(1)
	if !regexp.MustCompile(*cells).MatchString(name) {
		return
	}
	chosenCells.Add(1)
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		c := &cell{&site.Deployment{Site: site.New(t), Source: source}, b}
		if *old {
			c.AfterInit = func() { aged.Fill(c.Site, 49) }
		}
		test(c)
		if strings.Contains(c.Said(), password) {
			t.Error("walferry has printed the password of the database")
		}
		said := strings.ToLower(c.Said())
		if b.name == toFile.name { // its dead letters have the former name of sink.max_record, and stored reasons are compared
			said = strings.NewReplacer("kafka.max_record", "", "kafka allows 249", "").Replace(said)
		}
		if !b.isKafka && strings.Contains(said, "kafka") && !c.mayNameKafka() {
			i := strings.Index(said, "kafka")
			t.Errorf("walferry speaks of Kafka: %s", said[max(0, i-200):min(len(said), i+100)])
		}
	})
}

// mayNameKafka reports whether the cell has run a command that says the same with every broker.
func (c *cell) mayNameKafka() bool { return c.HasRun("help") || c.HasRun("config new --sink") }

const password = "pl4nted-s3cret"

// open starts the broker. From then on the configuration has a password, which must appear in no output.
func (c *cell) open() {
	c.Broker = c.start(c.Site)
	c.Source.Keys.Database += ", password: " + password
}

// Keys that several scenarios use.
var (
	small   = site.Keys{Sink: "max_record: 1KiB"} // too small for an event with ! in its text
	ordered = site.Keys{Table: "order_column: n"}
	letters = site.Keys{Table: "on_poison: dead_letter"}
	parking = site.Keys{Table: "on_poison: dead_letter, park_keys: true"}
)

// stream starts a bridge, and waits until it publishes.
func (c *cell) stream(args ...string) *site.Process {
	c.T.Helper()
	bridge := c.Run(args...)
	bridge.AwaitState("streaming")
	return bridge
}

// publishBeside runs a command that publishes. If the broker has only one writer, the bridge is stopped meanwhile. It returns the bridge.
func (c *cell) publishBeside(bridge *site.Process, line string, parts ...string) *site.Process {
	c.T.Helper()
	if !c.oneWriter {
		c.Do(0, line, parts...)
		return bridge
	}
	c.Do(1, line, "stop `walferry run`")
	bridge.Stop()
	c.Do(0, line, parts...)
	return c.Run()
}

// lettersInPostgres reports whether the database has the dead letters, and not the broker.
func (c *cell) lettersInPostgres() bool {
	return c.Query("SELECT to_regclass('walferry_state.dead_letters')") != ""
}

// awaitDelivered waits until walferry has proof that an event is delivered.
func (c *cell) awaitDelivered(text string) {
	c.T.Helper()
	c.AwaitDo(0, "find "+c.IDOf(text), ": delivered")
}

// awaitReplayable waits until the stored progress covers an event. `find` sees its record earlier, but until then a replay in place
// leaves the event to the bridge.
func (c *cell) awaitReplayable(text string) {
	c.T.Helper()
	c.AwaitDo(0, "replay --in-place --dry-run --id "+c.IDOf(text))
}

// pruneUntil prunes until the table has the rows with these texts. A transaction of another test may hide the newest rows from one run.
func (c *cell) pruneUntil(want string) {
	c.T.Helper()
	site.Await(c.T, "prune", func() error {
		said := c.Do(0, "prune --keep 1ms")
		got := c.Query(`SELECT string_agg(btrim(payload::text, '" '), ' ' ORDER BY payload::text) FROM outbox`)
		for _, text := range strings.Fields(want) {
			if !strings.Contains(got, text) {
				c.T.Fatalf("prune has left %q, want %q: %s", got, want, said)
			}
		}
		if got != want {
			return fmt.Errorf("it has left %q, want %q: %s", got, want, said)
		}
		return nil
	})
}
