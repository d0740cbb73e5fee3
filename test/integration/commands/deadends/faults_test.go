package deadends

import (
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/natsclient"
	"github.com/walferry/walferry/internal/testkit/site"
)

// fault is something that happens to a stopped deployment.
type fault struct {
	name  string
	only  func(cell) bool // nil: any cell can have it
	cause func(*shop)
}

func streams(c cell) bool   { return !c.source.Polls }
func polls(c cell) bool     { return c.source.Polls }
func hasTopics(c cell) bool { return c.broker == "kafka" || c.broker == "nats" }

// A later fault must be possible after an earlier one.
var faults = []fault{
	{"slot-dropped", streams, (*shop).dropSlot},
	{"slot-replaced", streams, func(s *shop) {
		s.dropSlot()
		s.write(1)
		s.Query("SELECT slot_name FROM pg_create_logical_replication_slot($1, 'pgoutput')", s.slotName())
	}},
	{"publication-dropped", streams, func(s *shop) { s.Exec("DROP PUBLICATION p") }},
	{"publication-replaced", streams, func(s *shop) {
		s.Exec("DROP PUBLICATION IF EXISTS p")
		s.write(1)
		s.Exec("CREATE PUBLICATION p FOR TABLE outbox")
	}},
	{"progress-dropped", polls, func(s *shop) { s.Exec("DROP SCHEMA walferry_poll CASCADE") }},
	{"state-deleted", nil, (*shop).deleteState},
	{"tables-emptied", nil, func(s *shop) {
		s.Exec("TRUNCATE " + s.Query("SELECT string_agg(relid::regclass::text, ', ') FROM pg_stat_user_tables"))
	}},
	{"topic-deleted", hasTopics, (*shop).deleteTopic},
	{"table-replaced", nil, func(s *shop) { s.Exec("DROP TABLE outbox; " + migration) }},
	{"schema-reset", nil, (*shop).resetSchema},
	{"database-reset", nil, (*shop).resetDatabase},
	{"table-dropped", nil, func(s *shop) { s.Exec("DROP TABLE outbox") }},
}

func (s *shop) hasTable() bool { return s.Query("SELECT to_regclass('outbox')") != "" }

func (s *shop) awaitFreeSlot() {
	s.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1 AND active", s.slotName())
}

func (s *shop) dropSlot() {
	s.awaitFreeSlot()
	s.Exec("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1", s.slotName())
}

func (s *shop) resetSchema() {
	s.Exec("DROP SCHEMA public CASCADE; CREATE SCHEMA public; " + migration)
}

// resetDatabase does what the task db:reset of a framework does.
func (s *shop) resetDatabase() {
	s.dropSlot() // DROP DATABASE does that too, but fails if the walsender has not ended yet
	conn, err := pgx.Connect(s.T.Context(), strings.Replace(s.DSN, "/"+s.Name, "/postgres", 1))
	s.Check(err)
	defer conn.Close(s.T.Context())
	for _, sql := range []string{"DROP DATABASE " + s.Name + " WITH (FORCE)", "CREATE DATABASE " + s.Name} {
		_, err := conn.Exec(s.T.Context(), sql)
		s.Check(err)
	}
	s.Exec(migration)
}

func (s *shop) deleteState() {
	switch s.cell.broker {
	case "kafka":
		s.deleteInKafka(s.Name + "-state")
	case "nats":
		s.withJetStream(func(js jetstream.JetStream) { s.Check(js.DeleteKeyValue(s.T.Context(), "walferry_checkpoints")) })
	default:
		s.Exec("DROP SCHEMA walferry_state CASCADE")
	}
}

func (s *shop) deleteTopic() {
	if s.cell.broker == "kafka" {
		s.deleteInKafka(s.Topic())
		return
	}
	s.withJetStream(func(js jetstream.JetStream) {
		name, err := js.StreamNameBySubject(s.T.Context(), s.Topic())
		s.Check(err)
		s.Check(js.DeleteStream(s.T.Context(), name))
	})
}

func (s *shop) deleteInKafka(topic string) {
	client, err := kgo.NewClient(kgo.SeedBrokers(site.Kafka(s.T)...))
	s.Check(err)
	defer client.Close()
	_, err = kadm.NewClient(client).DeleteTopic(s.T.Context(), topic)
	s.Check(err)
	site.Await(s.T, "the deletion to reach the broker", func() error {
		all, err := kmsg.NewPtrMetadataRequest().RequestWith(s.T.Context(), client) // kadm would answer from a cache
		if err == nil && slices.ContainsFunc(all.Topics, func(t kmsg.MetadataResponseTopic) bool { return *t.Topic == topic }) {
			return errors.New("it still has the topic")
		}
		return err
	})
}

func (s *shop) withJetStream(do func(jetstream.JetStream)) {
	do(natsclient.Connect(s.T, s.Broker.Address()))
}

// messages returns what the broker has now. The Broker of JetStream would remember the messages of a stream that is deleted.
func (s *shop) messages() (all []site.Message) {
	if s.cell.broker != "nats" {
		return s.Broker.Messages()
	}
	s.withJetStream(func(js jetstream.JetStream) {
		name, err := js.StreamNameBySubject(s.T.Context(), s.Topic())
		if err != nil { // it is deleted
			return
		}
		s.Check(brokers.ReadStream(s.T.Context(), js, name, 0, func(m jetstream.Msg, _ uint64) {
			all = append(all, site.Message{Value: string(m.Data())})
		}))
	})
	return all
}
