package kafka

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/route"
)

// countLookups counts the requests about one topic, and those about all.
func countLookups(c *kfake.Cluster) (single, all *atomic.Int32) {
	single, all = new(atomic.Int32), new(atomic.Int32)
	c.Control(func(request kmsg.Request) (kmsg.Response, error, bool) {
		switch r := request.(type) {
		case *kmsg.DescribeConfigsRequest:
			single.Add(1)
		case *kmsg.MetadataRequest:
			if r.Topics == nil {
				all.Add(1)
			} else if len(r.Topics) == 1 {
				single.Add(1)
			}
		}
		return nil, nil, false
	})
	return single, all
}

// publishOld publishes an event without a key, which is so old that the retention of its topic matters.
func publishOld(t *testing.T, k *Sink, aggregateType any) error {
	ev := orderEvent()
	ev.AggregateType, ev.AggregateID, ev.Committed = fmt.Append(nil, aggregateType), nil, time.Now().Add(-time.Hour)
	return k.Publish(t.Context(), ev, time.Now(), func(error) {})
}

func TestManyTopicsAreLookedUpTogether(t *testing.T) {
	const n = 300
	var names []string
	for i := range n {
		names = append(names, fmt.Sprint("outbox.event.", i))
	}
	c := cluster(t, kfake.SeedTopics(1, names...))
	cfg := testConfig(c)
	cfg.Screen = true
	k := open(t, cfg)
	_, err := kadm.NewClient(k.client).CreateTopic(t.Context(), 1, 1, map[string]*string{"cleanup.policy": new("compact")}, "outbox.event.compacted")
	single, all := countLookups(c)
	for i := range n {
		err = errors.Join(err, publishOld(t, k, i))
	}
	if got := single.Load() + all.Load(); got > n/3 {
		t.Errorf("got %d lookups for %d topics, want a few", got, n)
	}
	if _, poison := errors.AsType[*route.PoisonError](publishOld(t, k, "compacted")); !poison {
		t.Error("a listed topic is compacted, and takes an event without a key")
	}
	if err = errors.Join(err, publishOld(t, k, "missing"), k.Flush(t.Context())); err != nil {
		t.Fatal(err)
	}
	replaced, _, err := k.compare(t.Context(), cfg.Topics.ends())
	if got := len(cfg.Topics.Ends()); got != n+1 || len(replaced) > 0 || err != nil {
		t.Errorf("got ends of %d topics, the wrong IDs %v, and %v; want %d ends", got, replaced, err, n+1)
	}
}

func TestNewTopicsDoNotEachListAllOthers(t *testing.T) {
	const n = 60
	c := cluster(t)
	k := open(t, testConfig(c))
	_, all := countLookups(c)
	for i := range n {
		if err := publishOld(t, k, i); err != nil {
			t.Fatal(err)
		}
	}
	if got := all.Load(); got > n/3 {
		t.Errorf("got %d lists of all topics for %d new ones, want a few", got, n)
	}
}
