package amazon

import (
	"context"
	"fmt"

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
	create: "correct its address, or create the SNS topic and subscribe its consumers. " +
		"If walferry is running, do that between `walferry pause` and `walferry resume`",
	tooLarge: "it has %d bytes with its encoding and attributes, SNS allows %d",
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
	seen := new(topicState)
	return &target{
		service: &snsService, name: name, fifo: config.IsFIFO(t.ARN), patterns: t.Topics, concurrency: t.Concurrency,
		login: awsiam.Login{Region: region},
		newClient: func(cfg aws.Config) client {
			return &snsClient{api: sns.NewFromConfig(cfg), arn: t.ARN, name: name, topicState: seen}
		},
	}
}

// snsClient implements client.
type snsClient struct {
	api       *sns.Client
	arn, name string
	*topicState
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
		t.observe(err)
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
