package oncall

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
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
	inFile      = variant{name: "file", database: onKafka.database, rest: "sink: {file: events}\nstate: {store: postgres}\ncheckpoint: {interval: 200ms}"}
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
	brokers.ReadKafka(d.T, site.Kafka(d.T), brokers.Topic(d.topic()), func(r *kgo.Record) { all = append(all, r) })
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
	for _, m := range brokers.File(d.Site).Messages() {
		all = append(all, []byte(m.Value))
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
