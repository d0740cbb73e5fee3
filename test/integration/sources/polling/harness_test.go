// Package polling tests source: poll with the binary and real servers.
package polling

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/natsclient"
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

// world is a Deployment that polls. It writes its configuration itself, because the tests choose the tables and edit the text.
type world struct {
	*site.Deployment
	sink string // YAML
	poll string // the keys of poll
	dsn  string // of walferry
}

func newWorld(s *site.Site, broker site.Broker, sink string) *world {
	return &world{&site.Deployment{Site: s, Source: site.Polling, Broker: broker}, sink, "interval: 20ms, lease: 2s", s.DSN}
}

// toFile publishes to a file, and keeps the state in Postgres.
func toFile(s *site.Site) *world {
	file := brokers.File(s)
	return newWorld(s, file, "sink: {"+file.Keys().Sink+"}\nstate: {store: postgres}\ncheckpoint: {interval: 100ms}")
}

// toKafka publishes to the topic with the Site's name, which has one partition.
func toKafka(s *site.Site) *world {
	kafka := brokers.KafkaTopic(s, s.Name)
	return newWorld(s, kafka, "kafka: {brokers: '"+kafka.Address()+"', dead_letter_topic: $NAME.dead, topics: {partitions: 1}}\n"+
		"checkpoint: {topic: $NAME.state, interval: 100ms}")
}

// toJetStream publishes to a stream on a server of its own.
func toJetStream(s *site.Site) *world {
	server := brokers.JetStream(s)
	w := newWorld(s, server, "sink: {nats: {url: '"+server.Address()+"', stream: {name: events}}}\ncheckpoint: {interval: 100ms}")
	w.createStream(jetstream.StreamConfig{})
	return w
}

func (w *world) jetStream() jetstream.JetStream {
	return natsclient.Connect(w.T, w.Broker.Address())
}

// createStream creates the stream of toJetStream with these settings.
func (w *world) createStream(cfg jetstream.StreamConfig) {
	cfg.Name, cfg.Subjects = "events", []string{w.Name}
	_, err := w.jetStream().CreateStream(w.T.Context(), cfg)
	w.Check(err)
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
	for _, r := range w.Broker.Messages() {
		all = append(all, r.Value)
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
		if got = w.Broker.Messages(); len(got) < n {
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
