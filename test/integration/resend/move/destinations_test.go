package move

import (
	"slices"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

type destination struct {
	name      string
	broker    func(*site.Site) site.Broker
	readsBack bool        // whether walferry can look for records
	expire    func(*shop) // deletes the records of all events
}

// Kafka and JetStream keep walferry's state themselves. With the webhook, it is in Postgres, and moves with the database.
var (
	kafka     = destination{name: "kafka", broker: brokers.Kafka, readsBack: true, expire: deleteRecords}
	jetStream = destination{name: "jetstream", broker: forgetfulJetStream, readsBack: true, expire: purgeStream}
	webhook   = destination{name: "webhook", broker: brokers.Webhook, expire: func(*shop) {}}

	destinations = []destination{kafka, jetStream, webhook}
)

// forgetfulJetStream has the shortest duplicate window. The default one would hide each repeat of a test.
func forgetfulJetStream(s *site.Site) site.Broker { return forgetful{brokers.JetStream(s)} }

type forgetful struct{ site.Broker }

func (f forgetful) Keys() site.Keys {
	keys := f.Broker.Keys()
	keys.Sink = strings.Replace(keys.Sink, "nats: {", "nats: {stream: {duplicate_window: 1s}, ", 1)
	return keys
}

// expire deletes the records of all events, as retention does. The deliveries stay in the shop's ledger. Nobody may publish meanwhile.
func (s *shop) expire() {
	s.T.Helper()
	s.expired = s.deliveries()
	s.destination.expire(s)
}

// deliveries returns all that consumers have got so far, with repeats. The events of a key are in the order of their arrival.
func (s *shop) deliveries() []site.Event {
	s.T.Helper()
	var all []site.Event
	if s.destination.name == kafka.name { // the readers of the others remember what has expired
		all = append(all, s.expired...)
	}

	for _, m := range s.Broker.Messages() {
		all = append(all, s.eventOf(m))
	}
	return all
}

func deleteRecords(s *shop) {
	ctx := s.T.Context()
	client, err := kgo.NewClient(kgo.SeedBrokers(s.Broker.Address()))
	s.Check(err)
	defer client.Close()

	admin := kadm.NewClient(client)
	topics, err := admin.ListTopics(ctx)
	s.Check(err)
	isOthers := func(topic string) bool { return !strings.HasPrefix(topic, s.Name+".") }
	own := slices.DeleteFunc(topics.Names(), isOthers)
	if len(own) == 0 { // no topics would mean all
		return
	}

	ends, err := admin.ListEndOffsets(ctx, own...)
	s.Check(err)
	deleted, err := admin.DeleteRecords(ctx, ends.Offsets())
	s.Check(err)
	s.Check(deleted.Error())
}

func purgeStream(s *shop) {
	conn, err := nats.Connect(s.Broker.Address())
	s.Check(err)
	defer conn.Close()

	js, err := jetstream.New(conn)
	s.Check(err)
	stream, err := js.Stream(s.T.Context(), "walferry")
	s.Check(err)
	s.Check(stream.Purge(s.T.Context()))
}
