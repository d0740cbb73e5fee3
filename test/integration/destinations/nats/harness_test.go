// Package nats tests walferry against real NATS servers: what is special to JetStream. test/integration/commands/scenarios has what all brokers share.
package nats

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/natsclient"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/nats/natsbroker"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// sharedServer is for the tests that do not break theirs.
var sharedServer = sync.OnceValues(func() (*servers.NATSCluster, error) {
	c, err := servers.NATS(context.Background(), servers.NATSOptions{})
	if err == nil {
		site.AtExit(c.Close)
	}
	return c, err
})

// world is a cluster, a client of it, and a name for the streams and subjects of one test.
type world struct {
	*servers.NATSCluster
	t    *testing.T
	js   jetstream.JetStream
	name string
}

func shared(t *testing.T) *world {
	t.Helper()
	c, err := sharedServer()
	must(t, err)
	return on(t, c)
}

func own(t *testing.T, opts servers.NATSOptions, login ...nats.Option) *world {
	t.Helper()
	c, err := servers.NATS(t.Context(), opts)
	must(t, err)
	t.Cleanup(func() { c.Close() })
	return on(t, c, login...)
}

func on(t *testing.T, c *servers.NATSCluster, login ...nats.Option) *world {
	t.Helper()
	js := natsclient.Connect(t, c.URL(), append(login, nats.MaxReconnects(-1), nats.ReconnectWait(20*time.Millisecond))...)
	return &world{c, t, js, "t" + strings.ToLower(rand.Text()[:10])}
}

// broker uses atomic batches. A site has the default, unless its test sets the key.
func (w *world) broker() natsbroker.Broker {
	return natsbroker.Broker{Database: "shop/slot", MaxRecords: 16 << 10, Log: zerolog.Nop(), NATS: config.NATS{
		URL: config.Secret(w.URL()), CheckpointBucket: w.name + "_checkpoints", DeadLetterStream: w.name + "_letters", AtomicBatches: true,
		Stream: config.NATSStream{Name: w.name, MaxAge: time.Hour, MaxBytes: 1 << 30, DuplicateWindow: 10 * time.Minute},
	}}
}

// config is that of a bridge's sink, for the subjects NAME.TYPE.
func (w *world) config() broker.Config {
	return broker.Config{Resumes: true, Config: sink.Config{MaxBuffered: 8 << 20, Route: route.Config{
		Sources: []route.Source{{Topic: route.MustTemplate(w.name + ".{aggregatetype}")}}, PositionHeader: event.HeaderPosition, MaxRecord: 2 << 20,
	}}}
}

// await is site.Await for requests that may meet an election. JetStream drops those, so each attempt has a deadline of its own.
func (w *world) await(what string, check func(context.Context) error) {
	w.t.Helper()
	site.Await(w.t, what, func() error {
		ctx, cancel := context.WithTimeout(w.t.Context(), 5*time.Second)
		defer cancel()
		return check(ctx)
	})
}

// stream creates or changes the test's stream, with the settings that edit leaves.
func (w *world) stream(edit func(*jetstream.StreamConfig)) (s jetstream.Stream) {
	w.t.Helper()
	cfg := jetstream.StreamConfig{Name: w.name, Subjects: []string{w.name + ".>"}, Discard: jetstream.DiscardNew, Replicas: len(w.Nodes), Duplicates: 10 * time.Minute}
	cfg.AllowAtomicPublish = true
	if edit != nil {
		edit(&cfg)
	}
	w.await("the stream", func(ctx context.Context) (err error) {
		s, err = w.js.CreateOrUpdateStream(ctx, cfg)
		return err
	})
	return s
}

// stored returns the messages of the test's stream, as a consumer gets them.
func (w *world) stored() (all []jetstream.Msg) {
	w.t.Helper()
	var last uint64
	w.await("the messages", func(ctx context.Context) error {
		err := brokers.ReadStream(ctx, w.js, w.name, last, func(m jetstream.Msg, sequence uint64) { all, last = append(all, m), sequence })
		if err != nil {
			return fmt.Errorf("after %d messages: %w", len(all), err)
		}
		return nil
	})
	return all
}

func (w *world) payloads() (all [][]byte) {
	w.t.Helper()
	for _, m := range w.stored() {
		all = append(all, m.Data())
	}
	return all
}

// holds checks the values of the stream's messages, with blanks between them.
func (w *world) holds(want string) {
	w.t.Helper()
	var got []string
	for _, payload := range w.payloads() {
		got = append(got, strings.TrimSpace(string(payload)))
	}
	if strings.Join(got, " ") != want {
		w.t.Fatalf("the stream has %q, want %s", got, want)
	}
}

// read returns the messages of a topic as walferry reads them back.
func read(t *testing.T, b natsbroker.Broker, topic string) (all []route.Message) {
	t.Helper()
	r, err := b.NewReader(t.Context(), broker.Patience{})
	must(t, err)
	defer r.Close()
	must(t, r.Read(t.Context(), broker.Range{Topics: []string{topic}}, func(s *broker.Stored) error {
		m := s.Message
		m.Headers = append([]route.Header(nil), m.Headers...)
		all = append(all, m)
		return nil
	}))
	return all
}

// order returns event n. Its value is the key and n.
func order(key string, n int) *decode.Event {
	return &decode.Event{
		Position: event.Position{SystemID: "7000", Timeline: 1, CommitLSN: event.LSN(0x1000 + n)}, XID: uint32(700 + n), Committed: time.Unix(1_700_000_000, 0),
		ID: fmt.Appendf(nil, "id-%d", n), AggregateType: []byte("order"), AggregateID: []byte(key), Payload: fmt.Appendf(nil, "%s%d", key, n),
	}
}

// session is a sink, and what it has said.
type session struct {
	sink.Sink
	t *testing.T

	mu      sync.Mutex
	acked   int
	waiting string
	losses  []string
}

func open(t *testing.T, b natsbroker.Broker, cfg broker.Config) *session {
	t.Helper()
	s := &session{t: t}
	cfg.Waiting = func(why string) { s.with(func() { s.waiting = why }) }
	cfg.Lost = func(l broker.Loss) { s.with(func() { s.losses = append(s.losses, l.What) }) }
	var err error
	s.Sink, err = b.Open(t.Context(), cfg)
	must(t, err)
	t.Cleanup(s.Close)
	return s
}

func (s *session) with(do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	do()
}

func (s *session) try(ev *decode.Event) error {
	return s.Publish(s.t.Context(), ev, time.Now(), func(err error) {
		if err == nil {
			s.with(func() { s.acked++ })
		}
	})
}

func (s *session) send(events ...*decode.Event) *session {
	s.t.Helper()
	for _, ev := range events {
		must(s.t, s.try(ev))
	}
	return s
}

func (s *session) flush() *session {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), site.Patience)
	defer cancel()
	must(s.t, s.Flush(ctx))
	return s
}

// awaitBlocked waits until the sink gives a reason with that text, and has so many acknowledgements.
func (s *session) awaitBlocked(text string, acked int) {
	s.t.Helper()
	site.Await(s.t, "the reason "+text, func() (err error) {
		s.with(func() {
			if !strings.Contains(s.waiting, text) || s.acked != acked {
				err = fmt.Errorf("got %q after %d acknowledgements, want %d; failed: %w", s.waiting, s.acked, acked, s.Failed())
			}
		})
		return err
	})
}

func (s *session) lost() (all string) {
	s.with(func() { all = strings.Join(s.losses, "; ") })
	return all
}

// site returns a walferry for the test's stream. keys go into sink.nats, table into the outbox, and rest to the end of the file.
func (w *world) site(keys, table, rest string) *site.Site {
	w.t.Helper()
	s := site.New(w.t)
	w.configure(s, keys, table, rest)
	return s
}

func (w *world) configure(s *site.Site, keys, table, rest string) {
	w.t.Helper()
	if !strings.Contains(keys, "url:") {
		keys = "url: '" + w.URL() + "', " + keys
	}
	if !strings.Contains(rest, "state:") {
		keys = "checkpoint_bucket: $STREAM_checkpoints, dead_letter_stream: $STREAM_letters, " + keys
	}
	s.Configure(strings.ReplaceAll(`
databases:
  - {name: shop, dsn: '$DSN', slot: $NAME, publication: $NAME, outbox: [{table: outbox, topic: '$STREAM.{aggregatetype}', `+table+`}]}
checkpoint: {interval: 100ms}
sink: {nats: {stream: {name: $STREAM, duplicate_window: 10m}, `+keys+`}}
`+rest, "$STREAM", w.name))
}

// insert writes events of one key, whose payloads are the numbers from to to.
func insert(s *site.Site, from, to int) {
	s.T.Helper()
	s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', 'k', 'placed', to_jsonb(n) FROM generate_series($1::int, $2) n", from, to)
}
