package nats

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/statetest"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/nats/natsstate"
	"github.com/walferry/walferry/sink/sinktest"
)

func TestSinkConformance(t *testing.T) {
	t.Parallel()
	c := own(t, servers.NATSOptions{}).NATSCluster
	sinktest.Run(t, sinktest.Features{Deduplicates: true, NamesEvent: true}, func(t *testing.T) sinktest.Destination {
		return &destination{world: on(t, c)}
	})
}

// destination has one stream for the topics of orders and invoices.
type destination struct {
	*world
	wire
	unbound bool
}

func (d *destination) bind(prefix string) {
	d.stream(func(c *jetstream.StreamConfig) { c.Subjects = []string{prefix + "order", prefix + "invoice"} })
}

func (d *destination) Open(t *testing.T, cfg sink.Config) sink.Sink {
	if !d.unbound {
		d.bind(strings.TrimSuffix(cfg.Route.Sources[0].Topic.Pattern(), "*"))
	}
	b := d.broker()
	b.Dial = d.dial
	s, err := b.Open(t.Context(), broker.Config{Config: cfg, Resumes: true})
	must(t, err)
	return s
}

func (d *destination) Stored(t *testing.T, topic string) []route.Message {
	return read(t, d.broker(), topic)
}

func (d *destination) Reject(t *testing.T, topic string) error {
	for _, sealed := range []bool{false, true} {
		_, err := d.js.CreateOrUpdateStream(t.Context(), jetstream.StreamConfig{Name: d.name + "_sealed", Subjects: []string{topic}, Sealed: sealed})
		must(t, err)
	}
	return &jetstream.APIError{ErrorCode: 10109}
}

func (d *destination) Restart(t *testing.T) {
	must(t, d.Kill())
	must(t, d.Start(t.Context()))
}

func (d *destination) Unbind(_ *testing.T, topic string) (bind func()) {
	d.unbound = true
	return func() { d.bind(strings.TrimSuffix(topic, "order")) }
}

func (w *world) database(name, key string) statetest.Database {
	b := w.broker()
	b.Database = key
	store := natsstate.Store{Broker: b}
	return statetest.Database{Name: name, Key: key, Store: store, Letters: natsstate.Letters{Store: store, Database: name}, Broker: b, Sink: w.config()}
}

func TestStateConformance(t *testing.T) {
	t.Parallel()
	for name, nodes := range map[string]int{"one server": 1, "three servers": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := own(t, servers.NATSOptions{Nodes: nodes}).NATSCluster
			statetest.Run(t, func(t *testing.T) statetest.Place {
				w := on(t, c)
				w.stream(nil)
				return statetest.Place{Database: w.database("shop", "shop/slot"), Neighbor: w.database("shop", "shop/slot2"), Published: func() int { return len(w.stored()) }}
			})
		})
	}
}

func TestInitAndRunWithEachStore(t *testing.T) {
	t.Parallel()
	for name, rest := range map[string]string{"bucket": "", "postgres": "state: {store: postgres}"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := shared(t)
			s := w.site("", "", rest)
			s.Env = append(s.Env, "XDG_STATE_HOME="+s.Dir)
			s.Do(0, "init", "created stream "+w.name+" for "+w.name+".>: file storage, replicas: 1, keeps messages for 168h0m0s, at most ")
			bridge, load := s.Run(), s.Load(site.InsertOutbox, 200)
			bridge.AwaitState("streaming")
			s.AwaitQuery("true", "SELECT count(*) > 50 FROM outbox")
			if proof := load.Prove(w.payloads); len(proof.Duplicated) > 0 {
				t.Errorf("%v", proof)
			}
			s.Do(0, "doctor", "stream "+w.name, "sync_interval")
			s.Do(0, "reconcile")
			bridge.Stop()
			if strings.Contains(s.Said(), "Kafka") {
				t.Errorf("walferry speaks of Kafka")
			}
		})
	}
}
