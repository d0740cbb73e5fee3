package checkpointtopic

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// Notes writes extra keys to the checkpoint topic without fencing the running Store. The keys must be ones that checkpoint.Keeper does not write, and
// the topic must exist. Notes is not safe for concurrent use.
type Notes struct {
	Config Config

	client *kgo.Client // nil while disconnected; Put connects on demand
	stop   context.CancelFunc
}

// Put writes a value; a nil value removes the key. When it returns nil, all in-sync replicas have it. After an error the next Put opens
// new connections.
func (n *Notes) Put(ctx context.Context, key string, value []byte) (err error) {
	cfg := &n.Config
	if !strings.HasPrefix(key, cfg.Key+"/") || !cfg.ours(key) {
		return fmt.Errorf("write beside the checkpoint in topic %q: a key does not begin with %q and a slash", cfg.Topic, cfg.Key)
	}
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	if n.client == nil {
		alive, stop := context.WithCancel(context.WithoutCancel(ctx))
		n.client, err = cfg.newClient(alive, kgo.RequiredAcks(kgo.AllISRAcks()), kgo.ProducerLinger(0), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		n.stop = stop
		if err != nil {
			stop()
			return err
		}
	}
	put := make(chan error, 1)
	n.client.Produce(ctx, &kgo.Record{Topic: cfg.Topic, Key: []byte(key), Value: value}, func(_ *kgo.Record, err error) { put <- err })
	select {
	case err = <-put:
	case <-ctx.Done(): // the client retries forever if the brokers reject the record
		err = context.Cause(ctx)
	}
	if err == nil {
		return nil
	}
	n.Close()
	failed := fmt.Errorf("write beside the checkpoint in topic %q", cfg.Topic)
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		failed = hint.Errorf("run it again when the brokers take records: `kafka-topics.sh --describe --under-min-isr-partitions` shows which partitions lack replicas. "+
			"A running bridge tries again by itself", "%v", failed)
	}
	return kafkaclient.WithCause(ctx, fmt.Errorf("%w: %w", failed, err))
}

// Close closes the connections, if there are any.
func (n *Notes) Close() {
	if n.client != nil {
		n.stop() // cancel first, or closing the client would wait for the brokers
		n.client.Close()
		n.client = nil
	}
}
