package dlq

import (
	"context"

	"github.com/walferry/walferry/internal/broker/kafka/consumers"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/wiring"
)

// Replay sends a consumer group's dead letters from topic back to that group. See consumers.Cluster.Replay.
func Replay(ctx context.Context, o database.DB, topic, group string, expired func(origin string)) (consumers.Replayed, error) {
	c, err := cluster(o)
	if err != nil {
		return consumers.Replayed{}, err
	}
	return c.Replay(ctx, topic, group, expired)
}

// cluster returns the Kafka cluster that has the dead letters of consumers.
func cluster(o database.DB) (consumers.Cluster, error) {
	kafka := wiring.OptionsOf(o.Settings)
	opts, err := kafka.KafkaClient()
	cfg := kafka.SinkConfig()
	return consumers.Cluster{Client: append(opts, cfg.Compression), Create: cfg.Create, MaxRequest: cfg.MaxRequest}, err
}
