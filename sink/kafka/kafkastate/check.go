package kafkastate

import (
	"context"

	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/sink/kafka/checkpointtopic"
)

// Check implements state.Store. The broker has checked the topics; what remains is whether transactions work.
func (s Store) Check(ctx context.Context, systemID string, brokers finding.Broker) (found finding.Store) {
	if !brokers.Answered || brokers.Sealed {
		found.Unreadable = brokers.Name
	}
	if !brokers.Answered {
		return found
	}
	if err := s.failFast(ctx, systemID, checkpointtopic.CheckTransactions); err != nil {
		found.Fail("Kafka transactions", "walferry writes its checkpoints in transactions", err, "change the brokers' settings, and restart them")
	}
	return found
}
