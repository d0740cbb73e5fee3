package harness

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/examples/shop/service"
)

// victim is a service, walferry or a server. Kill sends SIGKILL.
type victim interface {
	Kill() error
	Start(context.Context) error
}

// kill kills and restarts each process, in random order. Each kill has its own share of the orders, and happens at a random point of it.
// The next share waits for the restart. So all kills happen under load, however fast the machine is.
func (r *run) kill(ctx context.Context) error {
	defer r.nextKill.Store(int64(r.orders))
	if !r.faults {
		return nil
	}
	random := rand.New(rand.NewPCG(r.seed, 0))
	names := slices.Repeat(slices.Sorted(maps.Keys(r.victims)), r.kills)
	random.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	for i, name := range names {
		share := float64(r.orders) / float64(len(names))
		r.nextKill.Store(int64(share * float64(i+1)))
		for at := int64(share * (float64(i) + random.Float64())); r.placed.Load() < at; {
			service.Sleep(ctx, 50*time.Millisecond)
			if ctx.Err() != nil {
				return ctx.Err()
			}
		}
		r.say("SIGKILL %s", name)
		if err := r.victims[name].Kill(); err != nil {
			return fmt.Errorf("kill %s: %w", name, err)
		}
		service.Sleep(ctx, time.Duration(random.Float64()*float64(r.deadline)/10))
		if err := r.victims[name].Start(ctx); err != nil {
			return fmt.Errorf("restart %s: %w", name, err)
		}
	}
	return nil
}

// With a relay, walferry publishes to topics with relayPrefix.
const relayPrefix = "relay."

func (r *run) relays() bool { return r.faults && r.sink == service.Kafka }

// relay copies the records to the topics that the services read. It duplicates some, and delays some, so that later ones overtake them.
// A late record is delayed by more than the deadline of an order.
func (r *run) relay(ctx context.Context, client *kgo.Client) {
	for ctx.Err() == nil {
		client.PollFetches(ctx).EachRecord(func(record *kgo.Record) {
			var delay time.Duration
			switch n := rand.N(1000); {
			case n < 2:
				r.late.Add(1)
				delay = r.deadline + rand.N(r.deadline)
			case n < 22:
				r.delayed.Add(1)
				delay = rand.N(r.deadline/10 + 1)
			case n < 72:
				r.duplicated.Add(1)
				r.forward(ctx, client, record, rand.N(r.deadline/10+1))
			}
			r.forward(ctx, client, record, delay)
		})
		service.Sleep(ctx, r.deadline/100) // fewer and larger fetches cost the broker less
	}
}

func (r *run) forward(ctx context.Context, client *kgo.Client, from *kgo.Record, delay time.Duration) {
	r.relaying.Add(1)
	record := &kgo.Record{Topic: strings.TrimPrefix(from.Topic, relayPrefix), Key: from.Key, Value: from.Value, Headers: from.Headers}
	time.AfterFunc(delay, func() {
		client.Produce(ctx, record, func(_ *kgo.Record, err error) {
			r.relaying.Add(-1)
			if err != nil {
				r.fail(fmt.Errorf("relay a record to %s: %w", record.Topic, err))
			}
		})
	})
}
