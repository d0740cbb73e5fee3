package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// natsOutlet is one node of JetStream. A topic is a subject, with a stream on disk that has its name.
type natsOutlet struct {
	*servers.NATSNode
	js jetstream.JetStream
}

func startNATS(ctx context.Context, say func(string, ...any)) (_ outlet, stop func() error, err error) {
	cluster, err := servers.NATS(ctx, servers.NATSOptions{Say: say})
	if err != nil {
		return nil, nil, err
	}
	conn, err := nats.Connect(cluster.URL())
	if err != nil {
		return nil, nil, errors.Join(err, cluster.Close())
	}
	stop = func() error { conn.Close(); return cluster.Close() }
	js, err := jetstream.New(conn)
	if err != nil {
		return nil, nil, errors.Join(err, stop())
	}
	return natsOutlet{cluster.Nodes[0], js}, stop, nil
}

func (n natsOutlet) create(ctx context.Context, topic string) error {
	_, err := n.js.CreateStream(ctx, jetstream.StreamConfig{Name: topic, Discard: jetstream.DiscardNew})
	return err
}

func (n natsOutlet) count(ctx context.Context, topic string) (int64, error) {
	stream, err := n.js.Stream(ctx, topic)
	if err != nil {
		return 0, err
	}
	return int64(stream.CachedInfo().State.Msgs), nil
}

func (n natsOutlet) remove(ctx context.Context, topic string) error {
	return n.js.DeleteStream(ctx, topic)
}

func (n natsOutlet) addr() string { return n.URL() }

func (n natsOutlet) walferryKeys() string {
	return fmt.Sprintf("sink: {nats: {url: %q, atomic_batches: true}}\n", n.URL())
}

func (n natsOutlet) debeziumKeys(string) string {
	return `debezium.sink.type=nats-jetstream
debezium.sink.nats-jetstream.url=` + n.URL() + `
debezium.sink.nats-jetstream.create-stream=false
debezium.sink.nats-jetstream.async.enabled=true
debezium.sink.nats-jetstream.async.timeout.ms=60000
debezium.source.max.batch.size=4096
`
}

// produceToNATS is produce with the asynchronous publisher of nats.go. Like walferry's messages, each has an id that the stream remembers.
func produceToNATS(ctx context.Context, url, topic string, payloads [][]byte, events int64) error {
	conn, err := nats.Connect(url)
	if err != nil {
		return err
	}
	defer conn.Close()
	var failed atomic.Pointer[error]
	js, err := jetstream.New(conn, jetstream.WithPublishAsyncMaxPending(fullWindow),
		jetstream.WithPublishAsyncErrHandler(func(_ jetstream.JetStream, _ *nats.Msg, err error) { failed.CompareAndSwap(nil, &err) }))
	if err != nil {
		return err
	}
	var r kgo.Record
	for i := range events {
		fillRecord(&r, i, payloads[i%int64(len(payloads))])
		m := &nats.Msg{Subject: topic, Data: r.Value, Header: nats.Header{keyHeader: {string(r.Key)}, jetstream.MsgIDHeader: {string(r.Headers[0].Value)}}}
		for _, h := range r.Headers {
			m.Header.Set(h.Key, string(h.Value))
		}
		if _, err := js.PublishMsgAsync(m, jetstream.WithStallWait(time.Minute)); err != nil {
			return err
		}
	}
	select {
	case <-js.PublishAsyncComplete():
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if first := failed.Load(); first != nil {
		return *first
	}
	return nil
}
