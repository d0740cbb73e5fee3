package oncall

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/site"
)

// planted is a password that must appear in no output.
const planted = "pl4nted-s3cret"

// A variant is a broker, a store and a source.
type variant struct {
	name     string
	database string // keys of the database
	table    string // keys of the outbox table
	rest     string // top-level keys
}

const kafkaKeys = "kafka: {brokers: '$KAFKA', dead_letter_topic: $NAME.dead, topics: {partitions: $PARTITIONS}}\ncheckpoint: {topic: $NAME.checkpoints, interval: 200ms}"

var (
	onKafka     = variant{name: "kafka", database: "slot: $NAME, publication: p", rest: kafkaKeys}
	exactlyOnce = variant{name: "exactly once", database: onKafka.database, rest: kafkaKeys + "\ndelivery: exactly_once"}
	inFile      = variant{name: "file", database: onKafka.database, rest: "sink: {file: events.json}\nstate: {store: postgres}\ncheckpoint: {interval: 200ms}"}
	polled      = variant{name: "polled", database: "source: poll", rest: kafkaKeys}
	marked      = variant{name: "marked, in a file", database: "source: poll", table: "progress: {by: status}", rest: inFile.rest}
)

// desk is a Site with a variant.
type desk struct {
	*site.Site
	variant
	partitions int
}

func newDesk(s *site.Site, v variant) *desk {
	s.T.Cleanup(func() {
		if strings.Contains(s.Said(), planted) {
			s.T.Error("walferry has printed a password")
		}
	})
	return &desk{s, v, 3}
}

func onEach(t *testing.T, test func(*desk), variants ...variant) {
	t.Parallel()
	for _, v := range variants {
		t.Run(v.name, func(t *testing.T) {
			t.Parallel()
			test(newDesk(site.New(t), v))
		})
	}
}

// awaitAnswer is Do for what status and doctor leave out unless the store of the state answers within 2 or 3 s.
func (d *desk) awaitAnswer(code int, command string, parts ...string) {
	d.T.Helper()
	site.Await(d.T, command, func() error {
		p := d.Start(command)
		if got := p.Wait(); got != code || slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(p.Output(), part) }) {
			return fmt.Errorf("got exit code %d, want %d and %q:\n%s", got, code, parts, p.Output())
		}
		return nil
	})
}

func (d *desk) topic() string { return d.Name + ".order" }

// entry returns the database as an element of a YAML list, with more keys for itself and its table.
func (d *desk) entry(database, table string) string {
	join := func(parts ...string) string {
		return strings.Join(strings.FieldsFunc(strings.Join(parts, "\n"), func(r rune) bool { return r == '\n' }), ", ")
	}
	text := fmt.Sprintf("  - {%s, outbox: [{%s}]}\n", join("name: $NAME, dsn: '$DSN', password: "+planted, d.database, database),
		join("table: outbox, topic: '$NAME.{aggregatetype}'", d.table, table))
	return strings.NewReplacer("$NAME", d.Name, "$DSN", d.DSN).Replace(text)
}

func (d *desk) configure(entries ...string) {
	rest := strings.ReplaceAll(d.rest, "$PARTITIONS", fmt.Sprint(d.partitions))
	if strings.Contains(rest, "$KAFKA") {
		rest = strings.ReplaceAll(rest, "$KAFKA", strings.Join(site.Kafka(d.T), ","))
	}
	d.Configure("databases:\n" + strings.Join(entries, "") + rest)
}

func (d *desk) setUp(table string) {
	d.configure(d.entry("", table))
	d.Do(0, "init")
}

// write inserts an event, and returns its id.
func (d *desk) write(kind, key, payload string) (id string) {
	conn := d.Connect()
	defer conn.Close(d.T.Context())
	d.Check(conn.QueryRow(d.T.Context(), "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ($1, $2, 'placed', $3) RETURNING id::text",
		kind, key, payload).Scan(&id))
	return id
}

func (d *desk) client(opts ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(site.Kafka(d.T)...))...)
	d.Check(err)
	d.T.Cleanup(client.Close)
	return client
}

// records returns the committed records of the topic of orders.
func (d *desk) records() (all []*kgo.Record) {
	ctx, cancel := context.WithTimeout(d.T.Context(), site.Patience)
	defer cancel()
	client := d.client(kgo.ConsumeTopics(d.topic()), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords(), kgo.FetchMaxWait(100*time.Millisecond))
	defer client.Close()
	ends, err := kadm.NewClient(client).ListCommittedOffsets(ctx, d.topic())
	if err != nil || ends.Error() != nil {
		return nil // the topic does not exist yet
	}
	left := map[int32]int64{}
	ends.Each(func(o kadm.ListedOffset) {
		if o.Offset > 0 {
			left[o.Partition] = o.Offset
		}
	})
	for len(left) > 0 {
		fetches := client.PollFetches(ctx)
		d.Check(ctx.Err())
		fetches.EachRecord(func(r *kgo.Record) {
			if !r.Attrs.IsControl() {
				all = append(all, r)
			}
			if r.Offset+1 >= left[r.Partition] {
				delete(left, r.Partition)
			}
		})
	}
	return all
}

// payloads returns what consumers have got.
func (d *desk) payloads() (all [][]byte) {
	if strings.Contains(d.rest, "$KAFKA") {
		for _, r := range d.records() {
			all = append(all, r.Value)
		}
		return all
	}
	text, _ := os.ReadFile(filepath.Join(d.Dir, "events.json")) // it may not exist yet
	for line := range bytes.Lines(text[:bytes.LastIndexByte(text, '\n')+1]) {
		var e struct{ Value string }
		d.Check(json.Unmarshal(line, &e))
		all = append(all, []byte(e.Value))
	}
	return all
}

func (d *desk) awaitEvents(n int) {
	d.T.Helper()
	site.Await(d.T, "events", func() error {
		if got := len(d.payloads()); got < n {
			return fmt.Errorf("got %d, want %d", got, n)
		}
		return nil
	})
}

// proveOnce checks that each event of the load has arrived once.
func (d *desk) proveOnce(load *site.Load) {
	d.T.Helper()
	if proof := load.Prove(d.payloads); len(proof.Duplicated) > 0 {
		d.T.Errorf("%v", proof)
	}
}

// awaitMore waits until the processes together have published another event.
func (d *desk) awaitMore(processes ...*site.Process) {
	d.T.Helper()
	count := func() (n float64) {
		for _, p := range processes {
			events, _ := p.Status()["events"].(float64)
			n += events
		}
		return n
	}
	before := count()
	site.Await(d.T, "another event", func() error {
		if count() == before {
			return fmt.Errorf("still %v", before)
		}
		return nil
	})
}

// metric returns the value of a series, or "".
func metric(p *site.Process, series string) string {
	_, page := p.Get("/metrics")
	_, rest, _ := strings.Cut(page, "\n"+series+" ")
	value, _, _ := strings.Cut(rest, "\n")
	return value
}

// reload sends SIGHUP, and waits until one more reload has this result.
func (d *desk) reload(p *site.Process, result string) {
	d.T.Helper()
	series := `walferry_config_reloads_total{result="` + result + `"}`
	before := metric(p, series)
	p.Signal(syscall.SIGHUP)
	site.Await(d.T, "a reload that is "+result, func() error {
		if p.Ended() {
			d.T.Fatal("walferry has ended")
		}
		if now := metric(p, series); now == before || now == "" {
			return fmt.Errorf("%s is %q", series, now)
		}
		return nil
	})
}
