package checkpointtopic

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/testkit/refusal"
)

// If the brokers reject an event, nothing of its transaction is committed: neither other events nor the checkpoint.
func TestWhatCannotBeSettledCommitsNothing(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		cfg, _ := r.config()
		cfg.Producer = []kgo.Opt{kgo.ProducerLinger(0)}
		var refused error
		cfg.Settle = func(context.Context) error { return refused }
		c := r.openWith(cfg)
		defer c.Close()
		r.write(c, one("1"))
		refused = errors.New("refused")
		if err := c.Write(t.Context(), one("2")); !errors.Is(err, refused) {
			t.Errorf("got %v, want %v", err, refused)
		}
		r.holds(one("1"))
		c = r.open()
		r.write(c, one("3"))
		r.holds(one("3"))
	})
}

// If the client becomes another producer in the middle of a transaction, the events that it published before are lost. So it must not continue
// if a broker has forgotten the producer, because all of its records in a partition were deleted.
func TestEventsOfAFormerProducerAreNotCovered(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		cfg, _ := r.config()
		cfg.Producer = []kgo.Opt{kgo.ProducerLinger(0), kgo.AllowAutoTopicCreation()}
		var c *Store
		cfg.Settle = func(ctx context.Context) error { return c.Client.Flush(ctx) }
		c = r.openWith(cfg)
		defer c.Close()
		r.write(c, one("1"))
		publish := func() error {
			return c.Client.ProduceSync(t.Context(), &kgo.Record{Topic: "events", Key: []byte("k"), Value: []byte("event")}).FirstErr()
		}
		if err := publish(); err != nil {
			t.Fatal(err)
		}
		r.kafka.ControlKey(int16(kmsg.Produce), func(request kmsg.Request) (kmsg.Response, error, bool) {
			return refusal.Of(request.(*kmsg.ProduceRequest), kerr.UnknownProducerID.Code, 1000), nil, true // all before 1000 is deleted
		})
		if err := publish(); !errors.Is(err, kerr.UnknownProducerID) {
			t.Fatalf("the event: got %v, want %v", err, kerr.UnknownProducerID)
		}
		if err := c.Write(t.Context(), one("2")); !errors.Is(err, kerr.UnknownProducerID) {
			t.Errorf("the checkpoint: got %v, want %v", err, kerr.UnknownProducerID)
		}
		c.Close()
		r.holds(one("1"))
	})
}

// franz-go 1.22 fails instead of taking a new epoch within a transaction, but does not promise that. So the test changes the remembered epoch.
func TestANewEpochCommitsNoCheckpoint(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		cfg, _ := r.config()
		cfg.Producer = []kgo.Opt{kgo.ProducerLinger(0)}
		cfg.Settle = func(context.Context) error { return nil }
		c := r.openWith(cfg)
		defer c.Close()
		r.write(c, one("1"))
		c.epoch--
		if err := c.Write(t.Context(), one("2")); !errors.Is(err, kerr.TransactionAbortable) {
			t.Errorf("the checkpoint: got %v, want %v", err, kerr.TransactionAbortable)
		}
		c.Close()
		r.holds(one("1"))
	})
}

// If the brokers do not acknowledge the events of one database, others can still open their checkpoints without waiting.
func TestWhatIsNotSettledHoldsNobodyUp(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		cfg, _ := r.config()
		cfg.Producer = []kgo.Opt{kgo.ProducerLinger(0)}
		settled := make(chan struct{})
		cfg.Settle = func(context.Context) error { <-settled; return nil }
		stuck, written := r.openWith(cfg), make(chan error, 1)
		go func() { written <- stuck.Write(t.Context(), one("1")) }()
		synctest.Wait()
		other, _ := r.config()
		other.Key, other.TransactionalID = "other", "walferry/other"
		began := time.Now()
		r.openWith(other).Close()
		if took := time.Since(began); took > time.Second {
			t.Errorf("to open other checkpoints took %s", took)
		}
		close(settled)
		if err := <-written; err != nil {
			t.Error(err)
		}
		stuck.Close()
		r.holds(one("1"))
	})
}
