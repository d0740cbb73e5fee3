package world

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// Kafka is the world's topics and records.
type Kafka struct{ w *World }

func (w *World) Kafka() Kafka { return Kafka{w} }

// DeadLetters returns the world's records in the dead-letter topic, which all worlds share, those of one letter as one.
func (k Kafka) DeadLetters() (letters []*kgo.Record) {
	k.w.T.Helper()
	brokers.ReadKafka(k.w.T, SharedKafka(), brokers.Topic(k.w.Cfg.Kafka.DeadLetterTopic), func(r *kgo.Record) {
		part := Header(r, "walferry-part")
		switch {
		case Header(r, "walferry-slot") != k.w.Prefix:
		case part == "" || strings.HasPrefix(part, "1/"):
			letters = append(letters, r)
		default:
			last := letters[len(letters)-1]
			last.Value = append(last.Value, r.Value...)
		}
	})
	return letters
}

// Outage kills brokers. They are started again by the returned function, or at the end of the test: together, for alone none of
// them may have a majority.
func Outage(t *testing.T, victims ...*servers.Broker) (end func()) {
	t.Helper()
	end = sync.OnceFunc(func() {
		var starts sync.WaitGroup
		for _, broker := range victims {
			starts.Go(func() {
				if err := broker.Start(context.Background()); err != nil {
					t.Error(err)
				}
			})
		}
		starts.Wait()
	})
	t.Cleanup(end)
	for _, broker := range victims {
		if err := broker.Kill(); err != nil {
			t.Fatal(err)
		}
	}
	return end
}

// WithSources gives the world other sources and more options of kafka, both as YAML in flow style, and returns the file. @ is the world's prefix.
func (w *World) WithSources(sources, kafka string) (path string) {
	w.T.Helper()
	text := fmt.Sprintf("databases: [{name: shop, dsn: %q, slot: %s, publication: walferry, %s}]\n", w.Cfg.Databases[0].DSN.Reveal(), w.Prefix,
		strings.NewReplacer("@", w.Prefix, "\n", " ", "\t", "").Replace(sources))
	text += fmt.Sprintf("kafka: {brokers: %q, dead_letter_topic: %s-dead, %s}\n", strings.Join(w.Cfg.Kafka.Brokers, ","), w.Prefix, kafka)
	text += "delivery: " + w.Cfg.Delivery + "\ncheckpoint: {interval: 100ms}\nadmin: {listen: ''}\nlog: {format: json}\n"
	w.Cfg = ParseConfig(w.T, text)
	return WriteFile(w.T, text)
}

// NewTopic creates a topic of the world. Each of configs is key=value.
func (k Kafka) NewTopic(name string, partitions int32, configs ...string) {
	k.w.T.Helper()
	values := map[string]*string{}
	for _, c := range configs {
		key, value, _ := strings.Cut(c, "=")
		values[key] = &value
	}
	if _, err := k.Admin().CreateTopic(k.w.T.Context(), partitions, 1, values, k.w.Prefix+"."+name); err != nil {
		k.w.T.Fatal(err)
	}
}

// CaughtUp waits until a running bridge has confirmed everything that is written so far.
func (w *World) CaughtUp() {
	w.T.Helper()
	end := w.Postgres().WALEnd()
	Await(w.T, "the bridge to catch up", func() error {
		const behind = "SELECT greatest($1::pg_lsn - coalesce(confirmed_flush_lsn, '0/0'), 0)::text FROM pg_replication_slots WHERE slot_name = $2"
		if bytes := w.Query(behind, end, w.Prefix); bytes != "0" {
			return fmt.Errorf("the slot is %s bytes before %s", bytes, end)
		}
		return nil
	})
}

// MustHaveRecords compares the world's records, in the order of their ids. A line has topic, key, value and headers; nil is <nil>.
func (k Kafka) MustHaveRecords(want ...string) []*kgo.Record {
	k.w.T.Helper()
	records := k.w.Records()
	slices.SortFunc(records, func(a, b *kgo.Record) int { return cmp.Compare(Header(a, "id"), Header(b, "id")) })
	var got []string
	for _, r := range records {
		line := strings.TrimPrefix(r.Topic, k.w.Prefix+".")
		for _, b := range [][]byte{r.Key, r.Value} {
			line += " " + string(b)
			if b == nil {
				line += "<nil>"
			}
		}
		for _, h := range r.Headers {
			if h.Key != event.HeaderPosition {
				line += " " + h.Key + "=" + string(h.Value)
			}
		}
		got = append(got, line)
	}
	if !slices.Equal(got, want) {
		k.w.T.Fatalf("got\n%.2000s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	return records
}

// eachLine visits the events of a file as the records that Kafka would have.
func eachLine(t *testing.T, path string, visit func(*kgo.Record)) {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	n := int64(0)
	for line := range strings.Lines(string(content)) {
		var l struct {
			Topic, Key, Value, Position string
			Headers                     map[string]string
		}
		if err := json.Unmarshal([]byte(line), &l); err != nil {
			t.Fatalf("line %d: %v", n+1, err)
		}
		visit(&kgo.Record{Topic: l.Topic, Offset: n, Key: []byte(l.Key), Value: []byte(l.Value), Headers: []kgo.RecordHeader{
			{Key: "id", Value: []byte(l.Headers["id"])}, {Key: "walferry-position", Value: []byte(l.Position)},
		}})
		n++
	}
}

// ToFile makes a world's bridges write to a file, without Kafka.
func ToFile(t *testing.T) func(*config.Config) {
	return func(cfg *config.Config) {
		WithoutCheckpoints(cfg)
		cfg.Kafka.Brokers, cfg.Sink.File = nil, filepath.Join(t.TempDir(), "events.ndjson")
	}
}

// Admin returns an admin client of the world's brokers.
func (k Kafka) Admin() *kadm.Client {
	k.w.T.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(k.w.Cfg.Kafka.Brokers...))
	if err != nil {
		k.w.T.Fatal(err)
	}
	k.w.T.Cleanup(client.Close)
	return kadm.NewClient(client)
}
