package stream

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/testkit/world"
	"github.com/walferry/walferry/sink"
	kafkasink "github.com/walferry/walferry/sink/kafka"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// creationCounter is a connection that counts the requests that create topics.
type creationCounter struct {
	net.Conn
	requests *atomic.Int32
}

// Write gets one request. Its key follows its length. CreateTopics ends with validate_only, and an empty list of tagged fields.
func (c creationCounter) Write(request []byte) (int, error) {
	isCreateTopics := kmsg.Key(binary.BigEndian.Uint16(request[4:])) == kmsg.CreateTopics
	if isCreateTopics && request[len(request)-2] == 0 {
		c.requests.Add(1)
	}
	return c.Conn.Write(request)
}

func TestMissingTopicsShareRequests(t *testing.T) {
	world.Parallel(t)
	const n = 16
	var requests atomic.Int32
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := (&net.Dialer{}).DialContext(ctx, network, addr)
		return creationCounter{conn, &requests}, err
	}
	source := route.Source{Topic: route.MustTemplate(fmt.Sprintf("together%d.{aggregatetype}", time.Now().UnixMilli()))}
	k, err := kafkasink.Open(t.Context(), kafkasink.Config{
		Config: sink.Config{MaxBuffered: 8 << 20, Route: route.Config{Sources: []route.Source{source}, MaxRecord: 1 << 20}},
		Client: []kgo.Opt{kgo.SeedBrokers(world.SharedKafka()...), kgo.Dialer(dial)}, Compression: kafkasink.LZ4(),
		MaxBufferedRecords: 16 << 10, Create: kafkaclient.Creation{Allowed: true, Partitions: 1, Together: true},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()
	for i := range n {
		ev := &decode.Event{ID: []byte("id"), AggregateType: fmt.Append(nil, i), AggregateID: []byte("k"), Payload: []byte("1")}
		if err := k.Publish(t.Context(), ev, time.Now(), func(error) {}); err != nil {
			t.Fatal(err)
		}
	}
	if err := k.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := requests.Load(); got < 2 || got >= n { // how many share one depends on the broker's speed; sink/kafka counts exactly
		t.Errorf("got %d requests for %d topics, want one for the first, and shared ones for the others", got, n)
	}
}

// Kafka would create both of two colliding names if they came in one request.
func TestCollisionAmongMissingTopicsHaltsAtItsEvent(t *testing.T) {
	world.Parallel(t)
	for _, delivery := range []string{world.AtLeastOnce, world.ExactlyOnce} {
		t.Run(delivery, func(t *testing.T) {
			w := world.New(t, world.Newest(t), func(c *config.Config) {
				c.Delivery = delivery
				c.Kafka.Topics.Partitions = 1
			})
			const insert = `INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
				SELECT name, 'k', 'T', to_jsonb(n) FROM unnest($1::text[]) WITH ORDINALITY AS names (name, n) ORDER BY n`
			before := []string{"first", "a", "b", "a", "first", "x_y", "b", "a"}
			w.Exec(insert, before)
			w.Exec(insert, []string{"x.y", "later", "a"})
			w.MustStop(bridge.Poison, w.Prefix+".x.y", "collides")

			got := map[string][]string{}
			for _, r := range w.Records() {
				got[r.Topic] = append(got[r.Topic], string(r.Value))
			}
			want := map[string][]string{}
			for i, name := range before {
				want[w.Prefix+"."+name] = append(want[w.Prefix+"."+name], fmt.Sprint(i+1))
			}
			if !maps.EqualFunc(got, want, slices.Equal) {
				t.Errorf("got the records %v, want %v", got, want)
			}
			if names := topics(w); len(names) != len(want) {
				t.Errorf("got the topics %q, want only those of the events before the collision", names)
			}
		})
	}
}
