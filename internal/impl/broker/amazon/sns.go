package amazon

import (
	"context"
	"fmt"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sns"
	"github.com/aws/aws-sdk-go-v2/service/sns/types"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/awsiam"
	"github.com/walferry/walferry/internal/lib/finding"
)

// No code of SNS is only about the content of a message, so SNS refuses no event.
var snsService = service{
	name: "SNS", key: "sink.sns", noun: "SNS topic", sendAction: "sns:Publish", readAction: "sns:GetTopicAttributes",
	defaultLimit: 256 << 10,
	hasFilters:   true,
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
	return &target{
		service: &snsService, name: name, fifo: config.IsFIFO(t.ARN), patterns: t.Topics, concurrency: t.Concurrency,
		login:     awsiam.Login{Region: region},
		newClient: func(cfg aws.Config) client { return &snsClient{api: sns.NewFromConfig(cfg), arn: t.ARN, name: name} },
	}
}

// snsClient implements client.
type snsClient struct {
	api       *sns.Client
	arn, name string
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
	result, err := t.api.PublishBatch(ctx, &sns.PublishBatchInput{TopicArn: &t.arn, PublishBatchRequestEntries: entriesOf(batch, snsEntry)})
	if err != nil {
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

// checkLosses looks at the first hundred subscriptions.
func (t *snsClient) checkLosses(ctx context.Context, found *finding.List, _ map[string]string) {
	const check = "subscriptions"
	result, err := t.api.ListSubscriptionsByTopic(ctx, &sns.ListSubscriptionsByTopicInput{TopicArn: &t.arn})
	if err != nil {
		found.Add(finding.Warning, check, t.name+" "+snsService.outcomeOfError(err).What, "if it has no subscription, it discards all messages",
			snsService.allow("sns:ListSubscriptionsByTopic"))
		return
	}
	anyConfirmed := false
	for _, s := range result.Subscriptions {
		anyConfirmed = anyConfirmed || strings.HasPrefix(aws.ToString(s.SubscriptionArn), "arn:") // or else it is PendingConfirmation or Deleted
		toStandardQueue := aws.ToString(s.Protocol) == "sqs" && !config.IsFIFO(aws.ToString(s.Endpoint))
		if config.IsFIFO(t.arn) && toStandardQueue {
			found.Add(finding.Note, check, t.name+" delivers to the standard queue "+aws.ToString(s.Endpoint), whyStandard,
				"if its consumers need the order, subscribe a FIFO queue instead")
		}
	}
	if !anyConfirmed {
		found.Add(finding.Warning, check, t.name+" has no confirmed subscription, so nobody gets an event", whyLoss,
			"subscribe the consumers before you start walferry")
		return
	}
	found.Add(finding.Note, check, t.name+" discards a message that it cannot deliver, unless the subscription has a dead-letter queue", whyLoss,
		"give each subscription a redrive policy, and alert on the metric NumberOfNotificationsFailed")
}
