// Package brokers runs the same scenarios with each broker other than Kafka. RabbitMQ joins with the build tag rabbitmq.
package brokers

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

// message is an event as a consumer gets it.
type message struct {
	topic, id string
	body      []byte
}

// server is a broker for one test.
type server interface {
	url() string
	// listen makes the broker keep the events of every topic. It is called after `walferry init`.
	listen()
	// received returns all messages so far. Those of one topic are in order.
	received() []message
	// crash kills the server, or one of its nodes, and starts it again.
	crash()
}

// kind is a broker as `config new --sink` names it.
type kind struct {
	name string
	// start returns a server. If it is breakable, no other test uses it.
	start        func(s *site.Site, breakable bool) server
	readable     bool // walferry can read it back
	deduplicates bool
}

var kinds []kind

// scene is a Site whose events go to a broker.
type scene struct {
	*site.Site
	kind
	server
}

func onEachBroker(t *testing.T, breakable bool, test func(*scene)) {
	t.Parallel()
	for _, k := range kinds {
		t.Run(k.name, func(t *testing.T) {
			t.Parallel()
			s := site.New(t)
			test(&scene{s, k, k.start(s, breakable)})
			if said := strings.ToLower(s.Said()); strings.Contains(said, "kafka") {
				i := strings.Index(said, "kafka")
				t.Errorf("walferry speaks of Kafka: %s", said[max(0, i-200):min(len(said), i+100)])
			}
		})
	}
}

// configure writes a configuration with more keys for the table and for sink.
func (s *scene) configure(table, sink string) {
	s.Configure(fmt.Sprintf(`
databases:
  - {name: $NAME, dsn: '$DSN', slot: $NAME, publication: p, retain: {max_bytes: 1GiB}, outbox: [{table: outbox, %s}]}
sink: {%s: {url: '%s'}, %s}`, table, s.name, s.url(), sink))
}

func (s *scene) setUp(table, sink string) {
	s.configure(table, sink)
	s.Do(0, "init")
	s.listen()
}

// write inserts an event for each text, such as a1: its first letter is the key. A text with ! is too large for max_record: 1KiB.
func (s *scene) write(texts ...string) {
	for _, text := range texts {
		s.Exec(site.InsertOutbox, text[:1], `"`+text+strings.Repeat(" ", 2000*strings.Count(text, "!"))+`"`)
	}
}

// bodies returns those of all messages so far.
func (s *scene) bodies() (all [][]byte) {
	for _, m := range s.received() {
		all = append(all, m.body)
	}
	return all
}

// mustHave waits until a topic has these events. Those of different keys may have any order.
func (s *scene) mustHave(topic, want string) {
	s.T.Helper()
	byKey := func(texts []string) string {
		keys := map[byte][]string{}
		for _, text := range texts {
			keys[text[0]] = append(keys[text[0]], text)
		}
		return fmt.Sprint(keys)
	}
	site.Await(s.T, "the events of "+topic, func() error {
		var got []string
		for _, m := range s.received() {
			if m.topic == topic {
				got = append(got, strings.Trim(string(m.body), `" `))
			}
		}
		if byKey(got) == byKey(strings.Fields(want)) {
			return nil
		}
		if len(got) >= len(strings.Fields(want)) {
			s.T.Fatalf("%s has %s, want %s", topic, got, want)
		}
		return fmt.Errorf("got %s, want %s", got, want)
	})
}
