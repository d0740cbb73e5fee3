package servers

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// AwaitCoordinator returns when the broker has a coordinator of transactions.
// Kafka creates its topic at the first request, and on a busy machine
// that can take longer than `walferry init` waits.
func (b *Broker) AwaitCoordinator(ctx context.Context) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(b.Addr()))
	if err != nil {
		return err
	}
	defer client.Close()
	const forTransactions = 1
	request := kmsg.NewPtrFindCoordinatorRequest()
	request.CoordinatorType = forTransactions
	request.CoordinatorKey = "any"
	err = b.process.awaitReady(ctx, func(ctx context.Context) error {
		answer, err := request.RequestWith(ctx, client)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(answer.ErrorCode)
	})
	if err != nil {
		return fmt.Errorf("wait for the coordinator of kafka node %d: %w", b.id, err)
	}
	return nil
}
