package kafkabroker

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/sink/kafka/kafkachecks"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// MayPublish implements broker.Authorizing.
func (b Broker) MayPublish(ctx context.Context, _ string, topics []string) (unchecked string, err error) {
	b = b.Watched()
	return "", b.Explain(b.mayWrite(ctx, topics))
}

func (b Broker) mayWrite(ctx context.Context, topics []string) error {
	options, err := b.Client()
	if err != nil || len(topics) == 0 { // a request without topics would ask for all
		return err
	}
	client, err := kafkaclient.NewClient(ctx, options...)
	if err != nil {
		return err
	}
	defer client.Close()
	request := kmsg.NewPtrMetadataRequest()
	request.IncludeTopicAuthorizedOperations = true
	for _, name := range topics {
		request.Topics = append(request.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return fmt.Errorf("look up the permissions on topics: %w", err)
	}
	create := b.Creation(nil)
	create.DryRun = true
	for _, t := range response.Topics {
		allowed := t.AuthorizedOperations // not positive if the broker does not tell
		switch {
		case t.Topic == nil:
		case t.ErrorCode == kerr.UnknownTopicOrPartition.Code:
			if _, err := kafkaclient.EnsureTopic(ctx, client, kafkaclient.NewTopic{Name: *t.Topic, Partitions: create.Partitions}, create); err != nil {
				return err
			}
		case t.ErrorCode == kerr.TopicAuthorizationFailed.Code, allowed > 0 && allowed&(1<<kmsg.ACLOperationWrite) == 0:
			return hint.Errorf("grant the client WRITE on it", "the client is not authorized to write to topic %q", *t.Topic)
		}
	}
	return nil
}

// Unreadable implements broker.ReadAuthorizing.
func (b Broker) Unreadable(ctx context.Context, patterns []string) ([]string, error) {
	options, err := b.Client()
	if err != nil {
		return nil, err
	}
	client, err := kafkaclient.NewClient(ctx, options...)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	return kafkachecks.Unreadable(ctx, client, patterns)
}
