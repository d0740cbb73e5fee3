package kafkabroker

import (
	"context"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/sink/kafka/consumers"
)

// LetterPlace implements broker.Consumed.
func (Broker) LetterPlace() string { return "topic" }

// ListLetters implements broker.Consumed.
func (b Broker) ListLetters(ctx context.Context, topic string, visit func(broker.Letter) error) (deleted int64, err error) {
	c, err := b.consumers(ctx)
	if err != nil {
		return 0, err
	}
	return c.List(ctx, topic, visit)
}

// ReplayLetters implements broker.Consumed.
func (b Broker) ReplayLetters(ctx context.Context, topic, group string, expired func(origin string)) (broker.Replayed, error) {
	c, err := b.consumers(ctx)
	if err != nil {
		return broker.Replayed{}, err
	}
	return c.Replay(ctx, topic, group, expired)
}

func (b Broker) consumers(ctx context.Context) (consumers.Cluster, error) {
	opts, err := b.ContactedClient(ctx)
	cfg := b.SinkConfig(broker.Config{})
	return consumers.Cluster{Client: append(opts, cfg.Compression), Create: cfg.Create, MaxRequest: cfg.MaxRequest}, err
}
