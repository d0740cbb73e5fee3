package amazon

import (
	"context"
	"crypto/md5" //nolint:gosec // it is the checksum of SQS
	"encoding/hex"
	"fmt"
	"net/url"
	"path"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/awsiam"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/lib/quote"
)

var sqsService = service{
	name: "SQS", key: "sink.sqs", noun: "queue", sendAction: "sqs:SendMessage", readAction: "sqs:GetQueueAttributes",
	defaultLimit: highestLimit,
	create:       "create the queue, or correct its address or the region",
	tooLarge:     "it has %d bytes with its encoding and attributes, SQS allows %d",
	codes: map[string]cause{
		"InvalidMessageContents": badContent,
		"InvalidAttributeValue":  mayBeTooLarge,
		"RequestThrottled":       throttled,
		"QueueDoesNotExist":      missing,
		"NonExistentQueue":       missing,
		"InvalidAddress":         missing,
	},
}

const (
	day          = 24 * time.Hour
	maxRetention = 14 * day
)

func newQueue(q config.Queue) *target {
	u, _ := url.Parse(q.URL) // the configuration has checked it
	name := fmt.Sprintf("%s (%s)", q.Key(), path.Base(u.Path))
	return &target{
		service: &sqsService, name: name, fifo: config.IsFIFO(q.URL), patterns: q.Topics, concurrency: q.Concurrency,
		login: awsiam.Login{Region: q.AWSRegion}, host: u.Hostname(),
		newClient: func(cfg aws.Config) client { return &sqsClient{api: newSQSAPI(cfg, u), url: q.URL, name: name} },
	}
}

// usualHost matches the host in the URLs that AWS gives to queues.
var usualHost = regexp.MustCompile(`^sqs\.[a-z0-9-]+\.amazonaws\.com(\.cn)?$`)

func newSQSAPI(cfg aws.Config, queue *url.URL) *sqs.Client {
	return sqs.NewFromConfig(cfg, func(o *sqs.Options) {
		o.DisableMessageChecksumValidation = true // send compares them
		// For the usual host, the client knows better: AWS's configuration may ask for FIPS or IPv6.
		if o.BaseEndpoint == nil && !usualHost.MatchString(queue.Host) {
			o.BaseEndpoint = new(queue.Scheme + "://" + queue.Host)
		}
	})
}

// sqsClient implements client.
type sqsClient struct {
	api       *sqs.Client
	url, name string
}

func sqsEntry(id string, e *envelope, payload []byte) types.SendMessageBatchRequestEntry {
	return types.SendMessageBatchRequestEntry{
		Id: &id, MessageBody: new(e.body(payload)), MessageGroupId: e.group, MessageDeduplicationId: e.deduplicationID,
		MessageAttributes: attributesAs(e, func(dataType, value *string) types.MessageAttributeValue {
			return types.MessageAttributeValue{DataType: dataType, StringValue: value}
		}),
	}
}

func (q *sqsClient) send(ctx context.Context, batch []*message) (answer, error) {
	entries := entriesOf(batch, sqsEntry)
	result, err := q.api.SendMessageBatch(ctx, &sqs.SendMessageBatchInput{QueueUrl: &q.url, Entries: entries})
	if err != nil {
		return nil, err
	}
	a := make(answer, len(batch))
	for _, stored := range result.Successful {
		if i, ok := a.indexOf(stored.Id); ok {
			a[i] = receipt{stored: true, damaged: isDamaged(*entries[i].MessageBody, stored.MD5OfMessageBody)}
		}
	}
	for _, failed := range result.Failed {
		a.fail(failed.Id, failed.Code)
	}
	return a, nil
}

func isDamaged(body string, checksum *string) bool {
	sum := md5.Sum([]byte(body)) //nolint:gosec // see the import
	return checksum != nil && !strings.EqualFold(*checksum, hex.EncodeToString(sum[:]))
}

func (q *sqsClient) settings(ctx context.Context) (map[string]string, error) {
	all := []types.QueueAttributeName{types.QueueAttributeNameAll}
	result, err := q.api.GetQueueAttributes(ctx, &sqs.GetQueueAttributesInput{QueueUrl: &q.url, AttributeNames: all})
	if err != nil {
		return nil, err
	}
	return result.Attributes, nil
}

func (q *sqsClient) checkLosses(_ context.Context, _ *config.Config, found *finding.List, settings map[string]string) {
	if seconds, err := strconv.Atoi(settings["MessageRetentionPeriod"]); err == nil { // other servers with this API leave some settings out
		q.checkRetention(found, time.Duration(seconds)*time.Second)
	}
	q.checkRedrive(found, settings["RedrivePolicy"])
}

func (q *sqsClient) checkRetention(found *finding.List, retention time.Duration) {
	const deletes = " deletes a message that no consumer has handled within "
	cure := q.setCommand("MessageRetentionPeriod", int(maxRetention.Seconds()))
	days := plural.Sprintf("%d day{|s}", int(retention/day))
	switch {
	case retention < day:
		found.Add(finding.Warning, "retention", q.name+deletes+retention.String(), whyLoss, cure)
	case retention < maxRetention:
		found.Add(finding.Note, "retention", q.name+deletes+days, whyLoss, cure)
	default:
		found.OK("retention", "%s keeps messages for %s, the most that SQS allows", q.name, days)
	}
}

func (q *sqsClient) checkRedrive(found *finding.List, policy string) {
	ifKept := "SQS deletes a message that its consumer keeps failing, for its age"
	ifMoved := "SQS deletes it there for its age"
	if config.IsFIFO(q.url) {
		ifKept = "a message that its consumer keeps failing blocks its key, until SQS deletes it and the later ones for their age"
		ifMoved = "later events of its key then overtake it, and " + ifMoved
	}
	if policy == "" {
		found.Add(finding.Note, "redrive policy", q.name+" has no dead-letter queue", ifKept,
			"alert on the queue's metric ApproximateAgeOfOldestMessage")
		return
	}
	found.Add(finding.Note, "redrive policy", q.name+" moves a message that its consumer keeps failing to a dead-letter queue", ifMoved,
		"alert on the metric ApproximateNumberOfMessagesVisible of the dead-letter queue")
}

// setCommand returns the command of AWS's CLI that changes a setting of the queue.
func (q *sqsClient) setCommand(name string, value int) string {
	options := q.api.Options()
	place := "--region " + quote.Word(options.Region)
	if options.BaseEndpoint != nil { // otherwise the CLI asks AWS, whatever the host of the queue's URL is
		place += " --endpoint-url " + quote.Word(*options.BaseEndpoint)
	}
	return fmt.Sprintf("aws sqs set-queue-attributes %s --queue-url %s --attributes %s=%d", place, quote.Word(q.url), name, value)
}
