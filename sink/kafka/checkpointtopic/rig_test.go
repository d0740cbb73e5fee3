package checkpointtopic

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

const (
	checkpointTopic = "walferry.checkpoints"
	checkpointKey   = "shop/walferry"
)

// checkpointRig is a fake Kafka in a synctest bubble: time is fake, and a leaked goroutine fails the test.
type checkpointRig struct {
	*testing.T
	kafka   *kfake.Cluster
	network kfake.VirtualNetwork
}

func onCheckpoints(t *testing.T, test func(t *testing.T, r *checkpointRig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &checkpointRig{T: t}
		var err error
		if r.kafka, err = kfake.NewCluster(kfake.NumBrokers(2), kfake.AllowAutoTopicCreation(), kfake.Ports(9092, 9093), kfake.ListenFn(r.network.Listen)); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(r.kafka.Close)
		test(t, r)
	})
}

// config returns the configuration of another instance. While muted is true, it gets no answers from Kafka.
func (r *checkpointRig) config(opts ...kgo.Opt) (cfg Config, muted *atomic.Bool) {
	muted = &atomic.Bool{}
	return Config{
		Client: append([]kgo.Opt{
			kgo.SeedBrokers(r.kafka.ListenAddrs()...),
			kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := r.network.DialContext(ctx, network, addr)
				return muteConn{conn, muted}, err
			}),
		}, opts...),
		Topic: checkpointTopic, Key: checkpointKey, TransactionalID: "walferry/" + checkpointKey, Create: kafkaclient.Creation{Allowed: true},
	}, muted
}

// muteConn is a connection that accepts requests and drops the answers while muted.
type muteConn struct {
	net.Conn
	muted *atomic.Bool
}

func (c muteConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if err != nil || !c.muted.Load() {
			return n, err
		}
	}
}

func (r *checkpointRig) open(opts ...kgo.Opt) *Store {
	r.Helper()
	cfg, _ := r.config(opts...)
	return r.openWith(cfg)
}

func (r *checkpointRig) openWith(cfg Config) *Store {
	r.Helper()
	c, err := Open(r.Context(), cfg)
	if err != nil {
		r.Fatal(err)
	}
	r.Cleanup(c.Close)
	return c
}

func (r *checkpointRig) write(c *Store, values map[string][]byte) {
	r.Helper()
	if err := c.Write(r.Context(), values); err != nil {
		r.Fatal(err)
	}
}

// holds fails unless Read and Open find exactly these.
func (r *checkpointRig) holds(want map[string][]byte) {
	r.Helper()
	cfg, _ := r.config()
	began := time.Now()
	read, err := Read(r.Context(), cfg)
	if err != nil {
		r.Fatal(err)
	}
	if took := time.Since(began); took > 5*time.Second {
		r.Errorf("Read took %s", took)
	}
	if !maps.EqualFunc(read, want, bytes.Equal) {
		r.Errorf("Read: got %q, want %q", read, want)
	}
	c := r.open()
	defer c.Close()
	if got := c.Values(); !maps.EqualFunc(got, want, bytes.Equal) {
		r.Errorf("Open: got %q, want %q", got, want)
	}
}

func one(value string) map[string][]byte { return map[string][]byte{checkpointKey: []byte(value)} }

func (r *checkpointRig) wantFenced(err error) {
	r.Helper()
	if !errors.Is(err, checkpoint.ErrFenced) || !strings.Contains(err.Error(), `"`+checkpointTopic+`"`) || !strings.Contains(err.Error(), `"walferry/`+checkpointKey+`"`) {
		r.Errorf("got %v, want checkpoint.ErrFenced with topic and transactional ID", err)
	}
	if _, ok := errors.AsType[*kerr.Error](err); !ok {
		r.Errorf("%v does not wrap the brokers' error", err)
	}
}

// afterProduce is a hook that calls f once: after the brokers have acknowledged a record, before the client knows it and commits.
type afterProduce struct{ f func() }

func (h *afterProduce) OnBrokerRead(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if key == int16(kmsg.Produce) && err == nil && h.f != nil {
		f := h.f
		h.f = nil
		f()
	}
}
