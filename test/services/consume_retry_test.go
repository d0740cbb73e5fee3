package services

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/internal/commands/dlq"
	"github.com/walferry/walferry/internal/config"
	bridged "github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/wiring"
)

// letters returns what `walferry dlq list` shows of a topic.
func (s *stream) letters(topic string) (letters []dlq.Letter) {
	s.t.Helper()
	if _, err := dlq.List(s.t.Context(), s.options(), topic, func(l dlq.Letter) error { letters = append(letters, l); return nil }); err != nil {
		s.t.Fatal(err)
	}
	return letters
}

// options are those of a command that needs only Kafka.
func (s *stream) options() bridged.DB {
	s.t.Helper()
	brokers, _ := kafka()
	text := "databases: [{name: d, dsn: 'postgres://127.0.0.1/d', slot: s, publication: p, outbox: [{table: t}]}]\nkafka: {brokers: '" + brokers + "'}"
	cfg, err := config.Parse("test.yaml", []byte(text), os.LookupEnv)
	if err != nil {
		s.t.Fatal(err)
	}
	return wiring.Process{}.OpenEntry(cfg, cfg.Databases[0], zerolog.Nop())
}

// send writes a record with the header id.
func (s *stream) send(key, id string, value []byte) {
	s.t.Helper()
	r := &kgo.Record{Topic: s.name, Key: []byte(key), Value: value, Headers: []kgo.RecordHeader{{Key: "id", Value: []byte(id)}}}
	if err := s.client.ProduceSync(s.t.Context(), r).FirstErr(); err != nil {
		s.t.Fatal(err)
	}
}

func (s *stream) awaitCommit(topic string, offset int64) {
	s.t.Helper()
	eventually(s.t, fmt.Sprint(topic, " is committed up to ", offset), func() bool { o, _ := s.offsets().Lookup(topic, 0); return o.At == offset })
}

// incompressible returns 100 kB, more than a topic with the configuration small takes.
func incompressible() []byte {
	value := make([]byte, 100_000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	return value
}

var small = map[string]*string{"max.message.bytes": new("10000")}

// A record passes the retry topics of its group, never early, and keeps its origin and its attempts over a restart.
func TestRetryTopics(t *testing.T) {
	s := newStream(t, 1)
	cfg := consume.Config{RetryDelays: []time.Duration{300 * time.Millisecond, time.Second}, DeadLetters: s.name + ".dead", CommitInterval: 10 * time.Millisecond}
	for _, topic := range []string{".retry.1", ".retry.2", ".dead", ".replay"} {
		s.create(s.name+topic, 1, nil)
	}
	s.send("k", "good", nil)
	s.send("k", "bad", nil)
	var mu sync.Mutex
	var calls []time.Time
	var seen []string
	handle := func(ctx context.Context, r *kgo.Record) error {
		if header(r, "id") == "good" {
			return nil
		}
		mu.Lock()
		defer mu.Unlock()
		calls, seen = append(calls, time.Now()), append(seen, fmt.Sprint(r.Topic, r.Offset, r.Timestamp.UnixMilli()))
		return errors.New("always")
	}
	m := s.start(cfg, handle)
	s.awaitCommit(s.name+".retry.1", 1)
	m.stop(t)
	m = s.start(cfg, handle)
	s.awaitCommit(s.name+".retry.2", 1)
	m.stop(t)
	if len(calls) != 3 || calls[1].Sub(calls[0]) < cfg.RetryDelays[0] || calls[2].Sub(calls[1]) < cfg.RetryDelays[1] {
		t.Errorf("attempts at %v, want three with the delays %v", calls, cfg.RetryDelays)
	}
	if seen = slices.Compact(seen); len(seen) != 1 {
		t.Errorf("the handler saw %q, want the original topic, offset and timestamp each time", seen)
	}
	letters := (&database{t: t}).records(cfg.DeadLetters)
	if len(letters) != 1 {
		t.Fatalf("%d dead letters, want 1", len(letters))
	}
	if r := letters[0]; len(r.Headers) != 8 || header(r, subscribe.HeaderTopic) != s.name || header(r, subscribe.HeaderAttempts) != "3" {
		t.Errorf("headers %s, want each once, with the first topic and 3 attempts", r.Headers)
	}
}

// A record that its retry topic rejects is retried in place, with its value.
func TestTooLargeForTheRetryTopic(t *testing.T) {
	s := newStream(t, 1)
	s.create(s.name+".retry.1", 1, small)
	s.send("k", "large", incompressible())
	var sizes []int
	m := s.start(consume.Config{RetryDelays: []time.Duration{time.Hour}}, func(_ context.Context, r *kgo.Record) error {
		if sizes = append(sizes, len(r.Value)); len(sizes) == 1 {
			return errors.New("once")
		}
		return nil
	})
	s.awaitCommit(s.name, 1)
	m.stop(t)
	if !slices.Equal(sizes, []int{100_000, 100_000}) {
		t.Errorf("the handler got values of %v bytes, want the complete one twice", sizes)
	}
}

// After the bug is fixed, replayed dead letters take effect once and in the order of their key, also those that were too large.
func TestReplayDeadLetters(t *testing.T) {
	db, s := newDatabase(t, newest, ""), newStream(t, 1)
	pool := newInbox(t, db)
	db.exec("CREATE TABLE handled (place serial, event text)")
	cfg := consume.Config{RetryDelays: []time.Duration{500 * time.Millisecond}, DeadLetters: s.name + ".dead", CommitInterval: 10 * time.Millisecond}
	s.create(cfg.DeadLetters, 1, small)
	s.create(s.name+".retry.1", 1, nil)
	s.send("k", "expired", incompressible())
	s.send("k", "large", incompressible())
	s.send("k", "larger", append(incompressible(), 0))
	s.send("k", "overtaken", []byte("1"))
	s.send("k", "twice", []byte("22"))
	s.send("k", "twice", []byte("22"))
	m := s.start(cfg, consume.WithInbox(box.For(pool, "billing"), func(_ context.Context, _ pgx.Tx, r *kgo.Record) error {
		if header(r, "id") == "overtaken" {
			return errors.New("a bug") // it takes the long way
		}
		return subscribe.Permanent(errors.New("a bug"))
	}))
	s.awaitCommit(s.name, 6)
	s.awaitCommit(s.name+".retry.1", 1)
	m.stop(t)
	letters := s.letters(cfg.DeadLetters)
	if len(letters) != 6 || letters[1] != (dlq.Letter{Time: letters[1].Time, By: s.name, Origin: s.name + "/0@1", ID: "large", Reason: "a bug", Omitted: true}) {
		t.Fatalf("dead letters: %+v", letters)
	}
	if _, err := s.admin.DeleteRecords(t.Context(), kadm.OffsetsList{{Topic: s.name, At: 1}}.Offsets()); err != nil {
		t.Fatal(err)
	}

	m = s.start(cfg, consume.WithInbox(box.For(pool, "billing"), func(ctx context.Context, tx pgx.Tx, r *kgo.Record) error {
		_, err := tx.Exec(ctx, "INSERT INTO handled (event) VALUES ($1)", fmt.Sprint(header(r, "id"), ":", len(r.Value)))
		return err
	}))
	defer m.stop(t)
	eventually(t, "the consumer runs before its replay topic exists", func() bool { return len(m.Status()) > 0 })
	if result, err := dlq.Replay(t.Context(), s.options(), cfg.DeadLetters, "other", func(dlq.Letter) {}); err == nil || result.Sent > 0 {
		t.Errorf("replay for another group: %+v, want an error", result)
	}
	for _, want := range []string{"{G.replay 5 0 1 0} [G/0@0]", "{G.replay 0 6 0 0} []"} {
		var expired []string
		result, err := dlq.Replay(t.Context(), s.options(), cfg.DeadLetters, s.name, func(l dlq.Letter) { expired = append(expired, l.Origin) })
		if got := strings.ReplaceAll(fmt.Sprint(result, expired), s.name, "G"); err != nil || got != want {
			t.Fatalf("replay: got %s, %v, want %s", got, err, want)
		}
	}
	s.awaitCommit(s.name+".replay", 5)
	if got, want := db.query("SELECT string_agg(event, ' ' ORDER BY place) FROM handled"), "large:100000 larger:100001 overtaken:1 twice:2"; got != want {
		t.Errorf("handled %q, want %q", got, want)
	}
}
