package poison

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/testkit/world"
	"github.com/walferry/walferry/sink/kafka/consumers"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// writeConsumerLetters writes n dead letters of 1 KB for the consumer group w.prefix, in the reverse of their original order, and returns their
// topic. Their IDs are their original offsets. The letter with ID 0 is a tombstone.
func writeConsumerLetters(w *world.World, n, keys int) (topic string) {
	w.T.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(w.Cfg.Kafka.Brokers...), kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		w.T.Fatal(err)
	}
	defer client.Close()
	topic = w.Prefix + "-letters"
	if _, err := kafkaclient.EnsureTopic(w.T.Context(), client, kafkaclient.NewTopic{Name: topic, Partitions: 3}, kafkaclient.Creation{Allowed: true}); err != nil {
		w.T.Fatal(err)
	}
	written, value := kgo.AbortingFirstErrPromise(client), bytes.Repeat([]byte("x"), 1000)
	for i := n - 1; i >= 0; i-- {
		if i == 0 {
			value = nil
		}
		client.Produce(w.T.Context(), &kgo.Record{Topic: topic, Key: fmt.Append(nil, i%keys), Value: value, Headers: []kgo.RecordHeader{
			{Key: "id", Value: fmt.Append(nil, i)},
			{Key: "consume-group", Value: []byte(w.Prefix)},
			{Key: "consume-topic", Value: []byte(w.Prefix + "-orders")},
			{Key: "consume-partition", Value: []byte("0")},
			{Key: "consume-offset", Value: fmt.Append(nil, i)},
		}}, written.Promise())
	}
	if err := written.Err(); err != nil {
		w.T.Fatal(err)
	}
	return topic
}

// The letters do not fit in memory, and the replay topic takes only small batches.
func TestConsumerLettersAreReplayedInTheOrderOfTheirKeys(t *testing.T) {
	world.Parallel(t)
	const letters, keys = 3000, 100
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Kafka().NewTopic("replay", 2, "max.message.bytes=2000")
	world.Walferry(t, "dlq", "replay", writeConsumerLetters(w, letters, keys), "--group", w.Prefix, "-c", w.ConfigFile("")).Exit(0)
	records, seen := w.Records(), map[int]int{}
	for _, r := range records {
		key, _ := strconv.Atoi(string(r.Key))
		want := key + keys*seen[key]
		if world.Header(r, "id") != strconv.Itoa(want) || (r.Value == nil) != (want == 0) {
			t.Fatalf("key %d: got letter %s with %d bytes, want letter %d", key, world.Header(r, "id"), len(r.Value), want)
		}
		seen[key]++
	}
	if len(records) != letters {
		t.Errorf("got %d records, want %d", len(records), letters)
	}
}

func TestSIGTERMEndsTheReplayOfConsumerLetters(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Kafka().NewTopic("replay", 1)
	topic := writeConsumerLetters(w, 20_000, 1)
	client, err := kgo.NewClient(kgo.SeedBrokers(w.Cfg.Kafka.Brokers...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	sent := func() int64 {
		ends, _ := kadm.NewClient(client).ListEndOffsets(t.Context(), w.Prefix+".replay") // await asks again
		return ends[w.Prefix+".replay"][0].Offset
	}
	for range 2 { // the signal meets the client in different states
		before := sent()
		c := world.Walferry(t, "dlq", "replay", topic, "--group", w.Prefix, "-c", w.ConfigFile(""))
		world.Await(t, "the first letters", func() error {
			if sent() < before+10 {
				return errors.New("not yet")
			}
			return nil
		})
		if err := c.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		if _, stderr := c.Exit(1); !strings.Contains(stderr, "interrupted: run the command again") {
			t.Errorf("got %q, want to be told how to continue", stderr)
		}
	}
}

// whenBuffered is a hook of the Kafka client.
type whenBuffered func(*kgo.Record)

func (f whenBuffered) OnProduceRecordPartitioned(r *kgo.Record, _ int32) { f(r) }

// If the Kafka client's context ends after it has buffered a record and before it sends it, it may never answer.
func TestTheReplayOfConsumerLettersEndsWithABufferedLetter(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Kafka().NewTopic("replay", 1)
	topic := writeConsumerLetters(w, 3, 1)
	for range 10 {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		cluster := consumers.Cluster{Client: []kgo.Opt{kgo.SeedBrokers(w.Cfg.Kafka.Brokers...), kgo.WithHooks(whenBuffered(func(r *kgo.Record) {
			if world.Header(r, "id") == "1" {
				cancel()
			}
		}))}}
		ended := make(chan error, 1)
		go func() {
			_, err := cluster.Replay(ctx, topic, w.Prefix, func(broker.Letter) {})
			ended <- err
		}()
		select {
		case err := <-ended:
			if !errors.Is(err, context.Canceled) {
				t.Fatalf("got %v, want the cancellation", err)
			}
		case <-time.After(world.Patience):
			t.Fatal("the replay does not end")
		}
	}
}
