package state

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/testkit/world"
	"github.com/walferry/walferry/internal/wiring"
)

// letterTopic is a topic of dead letters, and one process that reads it again and again.
type letterTopic struct {
	t              *testing.T
	brokers        []string
	name           string
	database, slot string
	client         *kgo.Client
	letters        state.Letters
}

func newLetterTopic(t *testing.T) *letterTopic {
	t.Parallel()
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Cfg.Kafka.DeadLetterTopic = w.Prefix + "-letters"
	process := wiring.NewProcess()
	t.Cleanup(process.Close)
	db := process.Open(w.Wiring())
	l := &letterTopic{
		t: t, brokers: db.Kafka.Brokers, name: db.Kafka.DeadLetterTopic,
		database: db.Database.Name, slot: db.Database.Slot, letters: db.Letters,
	}
	l.create()
	return l
}

func (l *letterTopic) check(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *letterTopic) connect(more ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(more, kgo.SeedBrokers(l.brokers...), kgo.MetadataMinAge(100*time.Millisecond))...)
	l.check(err)
	l.t.Cleanup(client.Close)
	return client
}

func (l *letterTopic) create() {
	l.client = l.connect(kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(32<<10))
	world.Await(l.t, "the topic", func() error {
		_, err := kadm.NewClient(l.client).CreateTopic(l.t.Context(), 1, 1, nil, l.name)
		return err
	})
}

// record returns the letter with a number. headers are names and values in turn.
func (l *letterTopic) record(n int, value string, headers ...string) *kgo.Record {
	r := &kgo.Record{Topic: l.name, Key: fmt.Appendf(nil, "1/1/0/1000/%d", n), Value: []byte(value)}
	headers = append(headers, "database", l.database, "slot", l.slot, "id", fmt.Sprint(n))
	for i := 0; i < len(headers); i += 2 {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: "walferry-" + headers[i], Value: []byte(headers[i+1])})
	}
	return r
}

func (l *letterTopic) tombstone(n int) *kgo.Record {
	r := l.record(n, "", "closed", string(state.Published))
	r.Value = nil
	return r
}

func (l *letterTopic) write(records ...*kgo.Record) {
	l.t.Helper()
	l.check(l.client.ProduceSync(l.t.Context(), records...).FirstErr())
}

// list returns the selected letters as ID=VALUE, with a ! after each closed one.
func (l *letterTopic) list(ctx context.Context, selected state.Selection) (string, error) {
	var all []string
	err := state.Select(ctx, l.letters, selected, func(letter *state.Letter) error {
		text := letter.ID + "=" + string(letter.WAL)
		if letter.Outcome != state.Open {
			text += "!"
		}
		all = append(all, text)
		return nil
	})
	return strings.Join(all, " "), err
}

func (l *letterTopic) expect(selected state.Selection, want string) {
	l.t.Helper()
	if got, err := l.list(l.t.Context(), selected); got != want || err != nil {
		l.t.Errorf("got %.200q and %v, want %q", got, err, want)
	}
}

func (l *letterTopic) expectExpired(want int64) {
	l.t.Helper()
	if got, err := state.Expired(l.t.Context(), l.letters); got != want || err != nil {
		l.t.Errorf("got %d expired offsets and %v, want %d", got, err, want)
	}
}

func (l *letterTopic) purge() {
	l.t.Helper()
	_, err := l.letters.Purge(l.t.Context(), func(letter *state.Letter) []byte { return letter.Stub(nil) })
	l.check(err)
}

func TestLetterIndexFollowsPurgesAndRetention(t *testing.T) {
	l := newLetterTopic(t)
	l.write(l.record(1, "a"), l.tombstone(1), l.record(2, "b"), l.record(3, "c"))
	l.expect(state.AllLetters, "1=a! 2=b 3=c")
	l.purge()
	l.expect(state.AllLetters, "2=b 3=c 1=-!")
	l.expectExpired(0)

	before := kadm.Offsets{}
	before.AddOffset(l.name, 0, 3, -1)
	_, err := kadm.NewClient(l.client).DeleteRecords(t.Context(), before)
	l.check(err)
	l.expectExpired(3)
	l.expect(state.OpenLetters, "3=c")
}

func TestLetterIndexFollowsAReplacedTopic(t *testing.T) {
	l := newLetterTopic(t)
	last := l.record(2, "b")
	l.write(l.record(1, "a"), l.tombstone(1), last)
	l.expect(state.OpenLetters, "2=b")
	version, err := l.letters.Version(t.Context())
	l.check(err)

	_, err = kadm.NewClient(l.client).DeleteTopic(t.Context(), l.name)
	l.check(err)
	l.create()
	same := l.record(2, "b") // only the topic's ID tells the difference
	same.Timestamp = last.Timestamp
	l.write(l.record(1, "x"), l.record(3, "y"), same)
	l.expect(state.OpenLetters, "1=x 3=y 2=b")
	if now, err := l.letters.Version(t.Context()); now == version || err != nil {
		t.Errorf("got version %q and %v, want another version", now, err)
	}
}

func TestLetterIndexWaitsForTransactions(t *testing.T) {
	l := newLetterTopic(t)
	l.write(l.record(1, "a"))
	l.expect(state.OpenLetters, "1=a")
	producer := l.connect(kgo.TransactionalID(l.name))
	for _, end := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
		l.check(producer.BeginTransaction())
		l.check(producer.ProduceSync(t.Context(), l.tombstone(1), l.record(2, "b")).FirstErr())
		l.write(l.record(3, "c"))
		limited, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		got, err := l.list(limited, state.OpenLetters)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %q and %v beside an open transaction, want a timeout", got, err)
		}
		l.check(producer.EndTransaction(t.Context(), end))
		if end == kgo.TryAbort {
			l.expect(state.AllLetters, "1=a 3=c")
		}
	}
	l.expect(state.AllLetters, "1=a! 3=c 2=b")
}

func TestLetterIndexJoinsParts(t *testing.T) {
	l := newLetterTopic(t)
	other := *l
	other.database = "other"
	neighbor := *l
	neighbor.slot = "other"
	l.write(other.record(4, "y"), neighbor.record(5, "z"))
	l.write(l.record(1, "x", "part", "1/3"), l.record(1, "a", "part", "1/3"), other.record(1, "z", "part", "2/3"))
	l.expect(state.AllLetters, "")
	l.write(l.record(2, "d", "part", "1/2"), l.record(1, "b", "part", "2/3"), l.record(3, "f"))
	l.expect(state.AllLetters, "3=f")
	l.write(l.record(1, "c", "part", "3/3"), l.record(2, "e", "part", "2/2"))
	l.expect(state.AllLetters, "3=f 1=abc 2=de")
}

// The open letters are many fetches apart.
func TestLetterIndexServesConcurrentScans(t *testing.T) {
	const letters, apart = 6000, 2000
	l := newLetterTopic(t)
	var records []*kgo.Record
	for n := range letters {
		records = append(records, l.record(n, "a"))
		if n%apart != 0 {
			records = append(records, l.tombstone(n))
		}
	}
	l.write(records...)
	var readers sync.WaitGroup
	for i := range 4 {
		readers.Go(func() {
			for round := range 3 {
				n := letters + 3*i + round
				again := l.record(n-letters+1, "again") // as after a crash
				if err := l.client.ProduceSync(t.Context(), l.record(n, "new"), again).FirstErr(); err != nil {
					t.Error(err)
				}
				got, err := l.list(t.Context(), state.OpenLetters)
				isRight := strings.HasPrefix(got, "0=a 2000=a 4000=a 6") && strings.Contains(got, fmt.Sprint(n, "=new"))
				if !isRight || strings.Contains(got, "again") || err != nil {
					t.Errorf("got %.200q and %v, want the open letters with %d", got, err, n)
				}
			}
		})
	}
	readers.Wait()
}

func TestAScanOutlastsAPurge(t *testing.T) {
	const letters = 500
	l := newLetterTopic(t)
	var records []*kgo.Record
	for n := range letters {
		records = append(records, l.record(n, strings.Repeat("x", 2000)), l.tombstone(n))
	}
	l.write(records...)
	seen := map[string]bool{}
	l.check(l.letters.Scan(t.Context(), func(letter *state.Letter) error {
		if len(seen) == 0 {
			l.purge()
		}
		seen[letter.ID] = true
		return nil
	}))
	if len(seen) != letters {
		t.Errorf("got %d letters, want %d", len(seen), letters)
	}
}
