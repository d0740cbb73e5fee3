package kafka

import (
	"context"

	"github.com/walferry/walferry/checkpoint/kafkastore"
	"github.com/walferry/walferry/internal/lib/finding"
)

// Check implements state.Store. The broker has checked the topics; what remains is whether transactions work.
func (s Store) Check(ctx context.Context, systemID string, brokers finding.Broker) (found finding.Store) {
	if !brokers.Answered || brokers.Sealed {
		found.Unreadable = brokers.Name
	}
	if !brokers.Answered {
		return found
	}
	cfg, err := s.Config(systemID)
	if err == nil {
		err = kafkastore.CheckTransactions(ctx, cfg)
	}
	if err != nil {
		found.Fail("Kafka transactions", "walferry writes its checkpoints in transactions", err, "change the brokers' settings, and restart them")
	}
	return found
}
