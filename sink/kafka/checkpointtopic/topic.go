package checkpointtopic

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// NewTopic returns the settings for creating the checkpoint topic. It asks for small segments, because Kafka compacts only closed ones and every
// process reads the whole topic once. It includes fallbacks: managed clusters often reject segments under 50 MiB, and some reject any size setting.
//
// It leaves delete.retention.ms alone: a replica that is away for longer can miss an abort marker, and then has that checkpoint as committed.
func NewTopic(name string) kafkaclient.NewTopic {
	const compact, day = kafkaclient.Compacted, "segment.ms=86400000"
	return kafkaclient.NewTopic{Name: name, Partitions: 1, Configs: []kafkaclient.TopicConfig{
		{compact, day, "segment.bytes=16777216"}, {compact, day, "segment.bytes=52428800"}, {compact, day}, {compact},
	}}
}

// Prepare makes sure that checkpoints can be written, and creates the topic if it does not exist. It does not fence the current writer.
func Prepare(ctx context.Context, cfg Config) error { return cfg.with(ctx, cfg.prepare) }

const (
	// SafeTransactionVersion is the lowest level of the broker feature transaction.version that guarantees exactly-once (KIP-890).
	SafeTransactionVersion = 2
	// UnsafeTransactions is the warning for brokers whose transaction.version is below SafeTransactionVersion.
	UnsafeTransactions = "late requests of one transaction can become part of the next, so exactly-once is not sure; Kafka 4.0 with transaction.version=2 is (KIP-890)"
)

// CheckTransactions checks that the cluster has a transaction coordinator, and lets the client use it. If no client has asked for one before,
// this makes the brokers create __transaction_state.
func CheckTransactions(ctx context.Context, cfg Config) error {
	return cfg.with(ctx, func(ctx context.Context, client *kgo.Client) error {
		if err := cfg.awaitCoordinator(ctx, client); err != nil {
			return err
		}
		return cfg.tryProducer(ctx, client)
	})
}

// prepare makes sure that the topic exists and keeps the last value of every key, and that transactions have a coordinator.
func (cfg Config) prepare(ctx context.Context, client *kgo.Client) error {
	if _, err := kafkaclient.EnsureTopic(ctx, client, NewTopic(cfg.Topic), cfg.Create); err != nil {
		return err
	}
	var configs map[string]string
	err := kafkaclient.Retry(ctx, func() (err error) { // a newly created topic may not be known to all brokers yet
		configs, err = kafkaclient.TopicConfigs(ctx, client, cfg.Topic)
		return err
	})
	switch policy := configs["cleanup.policy"]; {
	case err != nil:
		return fmt.Errorf("look up cleanup.policy of topic %q: %w", cfg.Topic, err)
	case policy != "compact":
		return hint.Errorf("kafka-configs.sh --bootstrap-server <broker> --alter --entity-type topics --entity-name "+cfg.Topic+" --add-config cleanup.policy=compact",
			"topic %q cannot keep checkpoints: its cleanup.policy is %q, want \"compact\"; if the cluster has no compaction, set state.store to postgres", cfg.Topic, policy)
	}
	return cfg.awaitCoordinator(ctx, client)
}

const (
	// transactionTopic is where the brokers keep the state of transactions. They create it when the first client asks for a coordinator.
	transactionTopic = "__transaction_state"
	// coordinatorTimeout is how long to wait for the brokers to create __transaction_state and provide a transaction coordinator.
	coordinatorTimeout = 5 * time.Second
)

// awaitCoordinator waits until the transactional ID has a coordinator, and fails if the cluster cannot have one. Without this check, kgo would retry
// for half a minute and not say why. Temporary errors are left to the first write.
func (cfg Config) awaitCoordinator(ctx context.Context, client *kgo.Client) error {
	if err := offersTransactions(ctx, client); err != nil {
		return err
	}
	request := kmsg.NewPtrFindCoordinatorRequest()
	request.CoordinatorType, request.CoordinatorKey = 1, cfg.TransactionalID
	waiting, cancel := context.WithTimeout(ctx, coordinatorTimeout)
	defer cancel()
	err := kafkaclient.Retry(waiting, func() error {
		response, err := request.RequestWith(ctx, client)
		if err != nil {
			return fmt.Errorf("look for the coordinator of transactions: %w", err)
		}
		return kerr.ErrorForCode(response.ErrorCode)
	})
	if errors.Is(err, kerr.CoordinatorNotAvailable) {
		return missingCoordinator(ctx, client)
	}
	switch answer, answered := errors.AsType[*kerr.Error](err); {
	case !answered:
		return err
	case answer.Retriable:
		return nil
	}
	return cfg.unsupported(fmt.Errorf("checkpoints in topic %q need transactional ID %q: %w", cfg.Topic, cfg.TransactionalID, err))
}

// missingCoordinator returns an error that explains why there is no transaction coordinator, or nil if the brokers only need more time.
func missingCoordinator(ctx context.Context, client *kgo.Client) error {
	_, brokers, err := kafkaclient.FindTopic(ctx, client, transactionTopic)
	if !errors.Is(err, kerr.UnknownTopicOrPartition) {
		return nil
	}
	return fmt.Errorf("the cluster has not created topic %s, which transactions need, within %s. If the brokers are only slow, try again. "+
		"Otherwise they cannot create it with %d brokers: start the other brokers, "+
		"or set transaction.state.log.replication.factor, which is 3 by default, to %[3]d on each of them (%w)",
		transactionTopic, coordinatorTimeout, brokers, kerr.CoordinatorNotAvailable)
}
