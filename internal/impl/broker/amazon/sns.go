package amazon

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sns"
	"github.com/aws/aws-sdk-go-v2/service/sns/types"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/awsiam"
)

// No code of SNS is only about the content of a message, so SNS refuses no event.
var snsService = service{
	name: "SNS", key: "sink.sns", noun: "SNS topic", sendAction: "sns:Publish", readAction: "sns:GetTopicAttributes",
	defaultLimit: 256 << 10,
	hasFilters:   true,
	tooLarge:     "it has %d bytes with its encoding and attributes, SNS allows %d",
	codes: map[string]cause{
		"InvalidParameter":      mayBeTooLarge,
		"ParameterValueInvalid": mayBeTooLarge,
		"Throttled":             throttled,
		"AuthorizationError":    denied,
		"NotFound":              missing,
	},
}

func newTopic(t config.SNSTopic) *target {
	region, name := t.RegionAndName()
	name = fmt.Sprintf("%s (%s)", t.Key(), name)
	subscribed := new(atomic.Bool)
	return &target{
		service: &snsService, name: name, fifo: config.IsFIFO(t.ARN), patterns: t.Topics, concurrency: t.Concurrency,
		login: awsiam.Login{Region: region},
		newClient: func(cfg aws.Config) client {
			return &snsClient{api: sns.NewFromConfig(cfg), arn: t.ARN, name: name, subscribed: subscribed}
		},
	}
}

// snsClient implements client.
type snsClient struct {
	api       *sns.Client
	arn, name string
	// subscribed says that checkSubscribed has passed since the topic was last missing. All clients of a target share it.
	subscribed *atomic.Bool
}

func snsEntry(id string, e *envelope, payload []byte) types.PublishBatchRequestEntry {
	return types.PublishBatchRequestEntry{
		Id: &id, Message: new(e.body(payload)), MessageGroupId: e.group, MessageDeduplicationId: e.deduplicationID,
		MessageAttributes: attributesAs(e, func(dataType, value *string) types.MessageAttributeValue {
			return types.MessageAttributeValue{DataType: dataType, StringValue: value}
		}),
	}
}

func (t *snsClient) send(ctx context.Context, batch []*message) (answer, error) {
	if err := t.checkSubscribed(ctx); err != nil {
		return nil, err
	}
	result, err := t.api.PublishBatch(ctx, &sns.PublishBatchInput{TopicArn: &t.arn, PublishBatchRequestEntries: entriesOf(batch, snsEntry)})
	if err != nil {
		if snsService.causeOfError(err) == missing { // a topic that is created again has no subscriptions
			t.subscribed.Store(false)
		}
		return nil, err
	}
	a := make(answer, len(batch))
	for _, stored := range result.Successful {
		if i, ok := a.indexOf(stored.Id); ok {
			a[i].stored = true
		}
	}
	for _, failed := range result.Failed {
		a.fail(failed.Id, failed.Code)
	}
	return a, nil
}

func (t *snsClient) settings(ctx context.Context) (map[string]string, error) {
	result, err := t.api.GetTopicAttributes(ctx, &sns.GetTopicAttributesInput{TopicArn: &t.arn})
	if err != nil {
		return nil, err
	}
	return result.Attributes, nil
}
