// Package kafkatest makes a Kafka cluster, real or fake, the destination of the conformance suite of sinks.
package kafkatest

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
	kafkasink "github.com/walferry/walferry/sink/kafka"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
	"github.com/walferry/walferry/sink/sinktest"
)

// Features are those of the Kafka sink.
var Features = sinktest.Features{Deduplicates: true, NamesEvent: true}

// Dial opens a connection.
type Dial func(ctx context.Context, network, addr string) (net.Conn, error)

// cluster injects faults into the sink's connections.
type cluster struct {
	brokers []string
	dial    Dial
	lose    atomic.Bool // the answer to the next produce request

	mu     sync.Mutex
	paused chan struct{} // closed when answers arrive again
}

// New returns the destination.
func New(brokers []string, dial Dial) sinktest.Destination {
	return &cluster{brokers: brokers, dial: dial}
}

// Open implements sinktest.Destination.
func (c *cluster) Open(t *testing.T, cfg sink.Config) sink.Sink {
	t.Helper()
	k, err := kafkasink.Open(t.Context(), kafkasink.Config{
		Config: cfg, Client: []kgo.Opt{kgo.SeedBrokers(c.brokers...), kgo.Dialer(c.connect)}, Compression: kafkasink.LZ4(),
		Linger:             time.Minute, // FlushLinger must end it
		MaxBufferedRecords: 16 << 10, Create: kafkaclient.Creation{Allowed: true, Partitions: 3},
	})
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// Stored implements sinktest.Destination.
func (c *cluster) Stored(t *testing.T, topic string) (stored []route.Message) {
	t.Helper()
	reader, err := kafkaclient.NewReader(t.Context(), c.client(), kafkaclient.ReaderOptions{Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	if err := reader.Read(t.Context(), []string{topic}, time.Time{}, func(r *kgo.Record) error {
		m := route.Message{Topic: r.Topic, Key: r.Key, Value: r.Value}
		for _, h := range r.Headers {
			m.Headers = append(m.Headers, route.Header{Key: h.Key, Value: h.Value})
		}
		stored = append(stored, m)
		return nil
	}, func(int64, int64) {}); err != nil {
		t.Fatal(err)
	}
	return stored
}

// client returns how to reach the brokers without faults.
func (c *cluster) client() []kgo.Opt {
	return []kgo.Opt{kgo.SeedBrokers(c.brokers...), kgo.Dialer(c.dial)}
}

// Reject implements sinktest.Destination.
func (c *cluster) Reject(t *testing.T, topic string) error {
	t.Helper()
	client, err := kgo.NewClient(c.client()...)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	smallest := "1"
	if _, err := kadm.NewClient(client).CreateTopic(t.Context(), 1, 1, map[string]*string{"max.message.bytes": &smallest}, topic); err != nil {
		t.Fatal(err)
	}
	return kerr.MessageTooLarge
}

// Pause implements sinktest.Destination.
func (c *cluster) Pause() (resume func()) {
	paused := make(chan struct{})
	c.mu.Lock()
	defer c.mu.Unlock()
	c.paused = paused
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.paused = nil
		close(paused)
	}
}

// LoseAnswer implements sinktest.Destination.
func (c *cluster) LoseAnswer() (lost func() bool) {
	c.lose.Store(true)
	return func() bool { return !c.lose.Load() }
}

func (c *cluster) connect(ctx context.Context, network, addr string) (net.Conn, error) {
	to, err := c.dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return &conn{Conn: to, cluster: c, closed: make(chan struct{})}, nil
}

// conn is a connection of the sink.
type conn struct {
	net.Conn
	cluster   *cluster
	producing atomic.Bool // a produce request was sent
	closing   sync.Once
	closed    chan struct{}
}

// Write sends a request: the client writes each with one call.
func (c *conn) Write(b []byte) (int, error) {
	if binary.BigEndian.Uint16(b[4:]) == uint16(kmsg.Produce) {
		c.producing.Store(true)
	}
	return c.Conn.Write(b)
}

func (c *conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err == nil && c.producing.Load() && c.cluster.lose.CompareAndSwap(true, false) {
		return 0, errors.Join(errors.New("the answer is lost"), c.Close())
	}
	c.cluster.mu.Lock()
	paused := c.cluster.paused
	c.cluster.mu.Unlock()
	if paused != nil {
		select {
		case <-paused:
		case <-c.closed:
			return 0, net.ErrClosed
		}
	}
	return n, err
}

func (c *conn) Close() error {
	c.closing.Do(func() { close(c.closed) })
	return c.Conn.Close()
}
