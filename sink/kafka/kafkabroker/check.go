package kafkabroker

import (
	"context"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/sink/kafka/kafkachecks"
)

// Check implements broker.Checked.
func (b Broker) Check(ctx context.Context, cfg *config.Config, topics []string) finding.Broker {
	b = b.Watched()
	sharing := b.Sharing(config.Names(cfg.Databases))
	return kafkachecks.Run(ctx, kafkachecks.Options{Config: cfg, Topics: topics, Client: b.Client, Explain: b.Explain, Create: b.Creation(nil), Sharing: sharing})
}
