// Package polling tests source: poll with the binary and real servers.
package polling

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

// way is a way to keep progress, in a table that `walferry init` creates.
type way struct{ name, keys string }

var (
	bySnapshot = way{"snapshot", ""}
	byStatus   = way{"status", "order_column: seq, progress: {by: status}"}
	ways       = []way{
		bySnapshot, byStatus,
		{"boolean", "order_column: seq, progress: {by: boolean, sent_at: sent_at}"},
		{"timestamp", "order_column: seq, progress: {by: timestamp}"},
		{"delete", "order_column: seq, progress: {by: delete}"},
	}
)

func each(t *testing.T, ways []way, test func(*testing.T, way)) {
	t.Parallel()
	for _, w := range ways {
		t.Run(w.name, func(t *testing.T) {
			t.Parallel()
			test(t, w)
		})
	}
}

// world is a Site that polls, and its consumer.
type world struct {
	*site.Site
	sink     string // YAML
	poll     string // the keys of poll
	dsn      string // of walferry
	received func() []site.Message
}

// toFile publishes to a file, and keeps the state in Postgres.
func toFile(s *site.Site) *world {
	file := brokers.File(s)
	w := &world{Site: s, dsn: s.DSN, poll: "interval: 20ms, lease: 2s", received: file.Messages}
	w.sink = "sink: {" + file.Keys().Sink + "}\nstate: {store: postgres}\ncheckpoint: {interval: 100ms}"
	return w
}

// toKafka publishes to the topic with the Site's name.
func toKafka(s *site.Site) *world {
	seeds := site.Kafka(s.T)
	w := &world{Site: s, dsn: s.DSN, poll: "interval: 20ms, lease: 2s"}
	w.sink = "kafka: {brokers: '" + strings.Join(seeds, ",") + "', dead_letter_topic: $NAME.dead, topics: {partitions: 1}}\ncheckpoint: {topic: $NAME.state, interval: 100ms}"
	w.received = func() (all []site.Message) {
		brokers.ReadKafka(s.T, seeds, brokers.Topic(s.Name), func(r *kgo.Record) { all = append(all, brokers.MessageOf(r)) })
		return all
	}
	return w
}

// toJetStream publishes to a stream on a server of its own.
func toJetStream(s *site.Site) *world {
	server := brokers.JetStream(s)
	conn, err := nats.Connect(server.Address())
	s.Check(err)
	s.T.Cleanup(conn.Close)
	js, err := jetstream.New(conn)
	s.Check(err)
	_, err = js.CreateStream(s.T.Context(), jetstream.StreamConfig{Name: "events", Subjects: []string{s.Name}})
	s.Check(err)
	w := &world{Site: s, dsn: s.DSN, poll: "interval: 20ms, lease: 2s", received: server.Messages}
	w.sink = "sink: {nats: {url: '" + server.Address() + "', stream: {name: events}}}\ncheckpoint: {interval: 100ms}"
	return w
}

// configure writes the configuration. Each of tables has the keys of an entry of outbox; by default that is the table outbox.
func (w *world) configure(tables ...string) *world {
	for i, keys := range tables {
		if !strings.Contains(keys, "table:") {
			keys = "table: outbox, " + keys
		}
		if !strings.Contains(keys, "topic:") {
			keys = "topic: $NAME, " + keys
		}
		tables[i] = "{" + strings.TrimSuffix(keys, ", ") + "}"
	}
	w.Configure(fmt.Sprintf("databases: [{name: shop, dsn: '%s', source: poll, poll: {%s}, outbox: [%s]}]\n%s", w.dsn, w.poll, strings.Join(tables, ", "), w.sink))
	return w
}

// setUp configures, and runs `walferry init`.
func (w *world) setUp(tables ...string) *world {
	w.T.Helper()
	w.configure(tables...).Do(0, "init")
	return w
}

func (w *world) run(args ...string) *site.Process {
	w.T.Helper()
	p := w.Run(args...)
	p.AwaitState("streaming")
	return p
}

// insert returns a statement that writes events of one key, with these numbers as payloads.
func insert(numbers ...int) (sql string) {
	for _, n := range numbers {
		sql += fmt.Sprintf("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'placed', '%d');", n)
	}
	return sql
}

// session is a connection with transactions that stay open.
type session struct {
	*world
	conn *pgx.Conn
}

func (w *world) session(sql string) session { return session{w, w.Connect()}.do(sql) }

func (s session) do(sql string) session {
	s.T.Helper()
	_, err := s.conn.Exec(context.WithoutCancel(s.T.Context()), sql)
	s.Check(err)
	return s
}

func (w *world) values() (all []string) {
	for _, r := range w.received() {
		all = append(all, r.Value)
	}
	return all
}

func (w *world) payloads() (all [][]byte) {
	for _, r := range w.received() {
		all = append(all, []byte(r.Value))
	}
	return all
}

// expect waits until as many events have arrived as want has words, which must be their payloads.
func (w *world) expect(want string) {
	w.T.Helper()
	var got []string
	site.Await(w.T, "the events "+want, func() error {
		if got = w.values(); len(got) < len(strings.Fields(want)) {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
	if strings.Join(got, " ") != want {
		w.T.Fatalf("got the events %q, want %q", got, want)
	}
}

// awaitCount waits for n events.
func (w *world) awaitCount(n int) (got []site.Message) {
	w.T.Helper()
	site.Await(w.T, "events", func() error {
		if got = w.received(); len(got) < n {
			return fmt.Errorf("got %d, want %d", len(got), n)
		}
		return nil
	})
	return got
}

// awaitReason waits until the bridge is not ready, for a reason with that text.
func awaitReason(t *testing.T, p *site.Process, text string) {
	t.Helper()
	site.Await(t, "the reason "+text, func() error {
		if s := p.Status(); s["ready"] != false || !strings.Contains(fmt.Sprint(s["reason"]), text) {
			return fmt.Errorf("got %v", s)
		}
		return nil
	})
}

func isReady(p *site.Process) error {
	if s := p.Status(); s["ready"] != true {
		return fmt.Errorf("got %v", s)
	}
	return nil
}
