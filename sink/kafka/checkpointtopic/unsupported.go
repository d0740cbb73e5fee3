package checkpointtopic

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// unsupported gives err the way out if it is how brokers without transactions answer one. Other errors stay as they are.
func (cfg Config) unsupported(err error) error {
	// A producer of events compresses its records, and that is refused with the same code.
	if errors.Is(err, kerr.InvalidRequest) || errors.Is(err, kerr.UnsupportedVersion) || cfg.Producer == nil && errors.Is(err, kerr.UnsupportedForMessageFormat) {
		return &hint.Error{Reason: "the brokers refuse transactions: " + err.Error(), Hint: kafkaclient.StateElsewhere, Err: err}
	}
	return err
}

// offersTransactions fails if the brokers do not list the requests of transactions.
func offersTransactions(ctx context.Context, client *kgo.Client) error {
	features, err := kafkaclient.ReadFeatures(ctx, client)
	if err == nil && !features.Transactions {
		return hint.Errorf(kafkaclient.StateElsewhere, "the brokers have no transactions, in which checkpoints are written")
	}
	return err
}

// tryProducer finds out whether the brokers refuse transactional producers as such. Kafka stores nothing, because the timeout is invalid. Other
// brokers may accept it, so the ID is not that of the bridge, which would be fenced.
func (cfg Config) tryProducer(ctx context.Context, client *kgo.Client) error {
	request := kmsg.NewPtrInitProducerIDRequest()
	request.TransactionalID, request.TransactionTimeoutMillis = new(cfg.TransactionalID+"/doctor"), 0
	response, err := request.RequestWith(ctx, client)
	if err == nil {
		err = kerr.ErrorForCode(response.ErrorCode)
	}
	if refused, ok := errors.AsType[*hint.Error](cfg.unsupported(err)); ok {
		return refused
	}
	return nil
}
