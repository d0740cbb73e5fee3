package main

import (
	"context"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/sns"
	"github.com/aws/aws-sdk-go-v2/service/sns/types"
	sqstypes "github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/walferry/walferry/internal/testkit/queues"
)

var topicARN = queues.ARNOf("bench.fifo")

// answerTopic answers ListSubscriptionsByTopic, GetTopicAttributes or PublishBatch.
func answerTopic(request string) (answer string, events int) {
	if strings.HasPrefix(request, "Action=ListSubscriptionsByTopic") {
		list := "<Subscriptions><member><SubscriptionArn>" + topicARN + ":1</SubscriptionArn></member></Subscriptions>"
		return "<ListSubscriptionsByTopicResponse><ListSubscriptionsByTopicResult>" + list + "</ListSubscriptionsByTopicResult></ListSubscriptionsByTopicResponse>", 0
	}
	var receipts []string
	for _, rest := range strings.Split(request, ".Id=")[1:] {
		id, _, _ := strings.Cut(rest, "&")
		receipts = append(receipts, "<member><Id>"+id+"</Id><MessageId>"+messageID+"</MessageId></member>")
	}
	if len(receipts) == 0 {
		return "<GetTopicAttributesResponse><GetTopicAttributesResult></GetTopicAttributesResult></GetTopicAttributesResponse>", 0
	}
	stored := "<Successful>" + strings.Join(receipts, "") + "</Successful>"
	return "<PublishBatchResponse><PublishBatchResult>" + stored + "</PublishBatchResult></PublishBatchResponse>", len(receipts)
}

// produceToTopic is produceToQueue for SNS.
func produceToTopic(ctx context.Context, host, topic string, payloads [][]byte, events int64) error {
	client := sns.NewFromConfig(bareAWSConfig(host))
	return sendBatches(ctx, topic, payloads, events, func(ctx context.Context, entries []sqstypes.SendMessageBatchRequestEntry) error {
		batch := &sns.PublishBatchInput{TopicArn: &topicARN}
		for _, e := range entries {
			attributes := make(map[string]types.MessageAttributeValue, len(e.MessageAttributes))
			for name, a := range e.MessageAttributes {
				attributes[name] = types.MessageAttributeValue{DataType: a.DataType, StringValue: a.StringValue}
			}
			batch.PublishBatchRequestEntries = append(batch.PublishBatchRequestEntries, types.PublishBatchRequestEntry{
				Id: e.Id, Message: e.MessageBody, MessageAttributes: attributes,
				MessageGroupId: e.MessageGroupId, MessageDeduplicationId: e.MessageDeduplicationId,
			})
		}
		_, err := client.PublishBatch(ctx, batch)
		return err
	})
}
