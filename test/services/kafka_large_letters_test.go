package services

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/subscribe"
)

const withoutValue = "without its value"

// giveUpLarge lets a consumer give up eight events of 1.6 MB and a small one, in the topic NAME.large. It returns its log.
func (s *stream) giveUpLarge(deadLetters string) string {
	topic := s.name + ".large"
	s.createKnown(topic, map[string]*string{"max.message.bytes": new("4000000")})
	log := new(logbook)
	cfg := consume.Config{Topics: []string{topic}, DeadLetters: deadLetters, Log: log.logger()}
	m := s.start(cfg, func(context.Context, *kgo.Record) error { return subscribe.Permanent(errors.New("a bug")) })
	eventually(s.t, "the topic of dead letters is prepared", func() bool { return strings.Contains(s.ownSettings(deadLetters), "max.message.bytes") })

	producer, err := kgo.NewClient(s.brokers, kgo.ProducerBatchMaxBytes(2_000_000))
	must(s.t, err)
	defer producer.Close()
	for i := range 9 {
		value := make([]byte, 1_600_000)
		_, _ = rand.NewChaCha8([32]byte{}).Read(value)
		if i == 8 {
			value = []byte("small")
		}
		r := &kgo.Record{Topic: topic, Key: []byte("k"), Value: value, Headers: []kgo.RecordHeader{{Key: "id", Value: fmt.Append(nil, "e", i)}}}
		must(s.t, producer.ProduceSync(s.t.Context(), r).FirstErr())
	}

	s.awaitCommit(topic, 9)
	m.stop(s.t)
	return log.String()
}

// expireLarge deletes the records of giveUpLarge before an offset, as retention does.
func (s *stream) expireLarge(before int64) {
	ends, err := s.admin.ListEndOffsets(s.t.Context(), s.name+".large")
	must(s.t, err)
	offsets := ends.Offsets()
	first := offsets[s.name+".large"][0]
	first.At = before
	offsets[s.name+".large"][0] = first
	_, err = s.admin.DeleteRecords(s.t.Context(), offsets)
	must(s.t, err)
}

func dlqOnKafka(t *testing.T, code int, args ...string) string {
	t.Helper()
	addrs, err := kafka()
	must(t, err)
	command := startDLQ(t, address{Broker: "kafka", URL: addrs}, args...)
	command.Exit(code)
	return command.Output()
}

func TestKafkaDeadLettersKeepLargeValues(t *testing.T) {
	t.Parallel()
	for _, exists := range []bool{false, true} {
		t.Run(fmt.Sprint("the topic exists: ", exists), func(t *testing.T) {
			s := newStream(t, 1)
			dead := s.name + ".dead"
			if exists {
				s.createKnown(dead, nil)
			}
			log := s.giveUpLarge(dead)
			s.expireLarge(9)

			said := log + dlqOnKafka(t, 0, "list", dead) + dlqOnKafka(t, 0, "replay", dead, "--group", s.name)
			equal(t, "all are sent whole: "+said, strings.Contains(said, ": 9 sent") && !strings.Contains(said, withoutValue), true)
		})
	}
}

func TestKafkaReplayPassesExpiredValues(t *testing.T) {
	t.Parallel()
	s := newStream(t, 1)
	dead := s.name + ".dead"
	s.createKnown(dead, small)
	log := s.giveUpLarge(dead)
	equal(t, "the log names the missing value: "+log, strings.Contains(log, withoutValue), true)
	equal(t, "listed without a value", strings.Count(dlqOnKafka(t, 0, "list", dead), withoutValue), 8)
	equal(t, "in JSON", strings.Count(dlqOnKafka(t, 0, "list", dead, "--json"), `"value_omitted":true`), 8)
	s.expireLarge(7)

	said := dlqOnKafka(t, 1, "replay", dead, "--group", s.name, "--timeout", "30s")
	equal(t, "lines for expired values: "+said, strings.Count(said, "not sent: "), 7)
	equal(t, "the ids and the result: "+said, strings.Contains(said, `with id "e6"`) && strings.Contains(said, ": 2 sent"), true)
	equal(t, "the restored value", len((&database{t: t}).records(s.name + ".replay")[0].Value), 1_600_000)
	equal(t, "open letters", len(s.letters(dead)), 0)
}

// The topic was created again, and has not reached the offsets of the letters.
func TestKafkaReplayFromAShorterTopic(t *testing.T) {
	t.Parallel()
	s := newStream(t, 1)
	dead := s.name + ".dead"
	s.createKnown(dead, nil)
	for offset := range 8 {
		letter := &kgo.Record{Topic: dead, Headers: []kgo.RecordHeader{
			{Key: subscribe.HeaderGroup, Value: []byte(s.name)},
			{Key: subscribe.HeaderTopic, Value: []byte(s.name)},
			{Key: subscribe.HeaderOffset, Value: fmt.Append(nil, offset)},
			{Key: subscribe.HeaderOmitted, Value: []byte("true")},
		}}
		must(t, s.client.ProduceSync(t.Context(), letter).FirstErr())
	}

	said := dlqOnKafka(t, 1, "replay", dead, "--group", s.name, "--timeout", "30s")
	equal(t, "lines for expired values: "+said, strings.Count(said, "not sent: "), 8)
}
