package outage

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
	"github.com/walferry/walferry/sink/kafka/checkpointtopic"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

func newHangingRig(t *testing.T) *world.HangingRig {
	t.Helper()
	broker, err := servers.Kafka(t.Context(), servers.KafkaOptions{Properties: map[string]string{"transaction.partition.verification.enable": "false"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = broker.Close() })
	r := &world.HangingRig{T: t}
	if r.Client, err = kgo.NewClient(kgo.SeedBrokers(broker.Addr())); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Client.Close)
	if _, err := kadm.NewClient(r.Client).CreateTopic(t.Context(), 3, 1, nil, world.HangingEvents); err != nil {
		t.Fatal(err)
	}
	r.Cfg = checkpointtopic.Config{
		Client: []kgo.Opt{kgo.SeedBrokers(broker.Addr())},
		Topic:  world.HangingCheckpoints, Key: world.HangingKey, Create: kafkaclient.Creation{Allowed: true},
		Producer: []kgo.Opt{kgo.RecordPartitioner(kgo.ManualPartitioner())}, Settle: func(context.Context) error { return nil },
		IsEvents: func(topic string) bool { return topic == world.HangingEvents },
	}
	return r
}

// What hangs is ended as its transaction was meant to be, before anybody reads the checkpoint or publishes after it; the checkpoint and
// the events share their fate.
func TestHangingTransactions(t *testing.T) {
	r := newHangingRig(t)
	t.Run("committed", func(t *testing.T) {
		r.T, r.Cfg.TransactionalID = t, "committed"
		s := r.Open()
		r.Publish(s, 0, "before")
		if err := s.Write(t.Context(), map[string][]byte{world.HangingKey: []byte("before")}); err != nil {
			t.Fatal(err)
		}
		s.Close()
		r.Hangs(world.HangingEvents, 0, "k", "hung 0")
		r.Hangs(world.HangingEvents, 2, "k", "hung 2")
		r.Hangs(world.HangingCheckpoints, 0, world.HangingKey, "hung")
		s = r.Open()
		if got := string(s.Values()[world.HangingKey]); got != "hung" {
			t.Errorf("the checkpoint is %q, want that of the transaction that hung", got)
		}
		if got := s.Hung; got != "hanging.checkpoints/0 hanging.events/0 hanging.events/2" {
			t.Errorf("it hung in %q", got)
		}
		r.Publish(s, 0, "never")
		s.Close() // and is aborted by the next one, without what hung
		s = r.Open()
		if got := s.Hung; got != "" {
			t.Errorf("nothing hangs, and %q was ended", got)
		}
		s.Close()
		if got, want := r.Published(), []string{"before", "hung 0", "hung 2"}; !slices.Equal(got, want) {
			t.Errorf("published are %q, want %q", got, want)
		}
	})
	t.Run("committed, and whoever takes over publishes no events in transactions", func(t *testing.T) {
		r.T, r.Cfg.TransactionalID = t, "recovers"
		s := r.Open()
		r.Publish(s, 0, "recovered")
		if err := s.Write(t.Context(), map[string][]byte{world.HangingKey: []byte("recovered")}); err != nil {
			t.Fatal(err)
		}
		s.Close()
		r.Hangs(world.HangingEvents, 2, "k", "hung and recovered")
		for _, producer := range [][]kgo.Opt{nil, r.Cfg.Producer} {
			cfg := r.Cfg
			cfg.Producer = producer
			s, err := checkpointtopic.Open(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			s.Close()
		}
		if got := r.Published(); !slices.Contains(got, "recovered") || !slices.Contains(got, "hung and recovered") {
			t.Errorf("published are %q, want what was committed among them", got)
		}
	})
	t.Run("aborted", func(t *testing.T) {
		r.T, r.Cfg.TransactionalID = t, "aborted"
		before := r.Published()
		s := r.Open()
		if err := s.Write(t.Context(), map[string][]byte{world.HangingKey: []byte("true")}); err != nil {
			t.Fatal(err)
		}
		s.Close()
		client, err := kgo.NewClient(append(slices.Clone(r.Cfg.Client), kgo.TransactionalID(r.Cfg.TransactionalID))...)
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		if err := client.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: world.HangingEvents, Value: []byte("aborted")}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		if err := client.EndTransaction(t.Context(), kgo.TryAbort); err != nil {
			t.Fatal(err)
		}
		r.Hangs(world.HangingEvents, 1, "k", "hung")
		r.Hangs(world.HangingCheckpoints, 0, world.HangingKey, "false")
		if _, err := checkpointtopic.Open(t.Context(), r.Cfg); !errors.Is(err, kerr.TransactionAbortable) {
			t.Errorf("got %v, want an error that another attempt cures", err)
		}
		s = r.Open()
		if got := string(s.Values()[world.HangingKey]); got != "true" {
			t.Errorf("the checkpoint is %q, want the one before what was aborted", got)
		}
		s.Close()
		if got := r.Published(); !slices.Equal(got, before) {
			t.Errorf("published are %q, want %q", got, before)
		}
	})
	t.Run("nobody knows", func(t *testing.T) {
		r.T, r.Cfg.TransactionalID = t, "unknown"
		r.Open().Close()
		client, err := kgo.NewClient(append(slices.Clone(r.Cfg.Client), kgo.TransactionalID(r.Cfg.TransactionalID))...)
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		if _, _, err := client.ProducerID(t.Context()); err != nil { // whoever took over before has forgotten it
			t.Fatal(err)
		}
		r.Hangs(world.HangingEvents, 1, "k", "hung")
		_, err = checkpointtopic.Open(t.Context(), r.Cfg)
		hanging, ok := errors.AsType[*hint.Error](err)
		if !ok || !strings.Contains(hanging.Reason, "hangs in hanging.events/1:") || !strings.Contains(err.Error(), r.Cfg.TransactionalID) {
			t.Errorf("got %v, want an error with a hint that names hanging.events/1 only", err)
		}
	})
}
