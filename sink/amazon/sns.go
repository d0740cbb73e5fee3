package amazon

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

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

var (
	errNoSubscription = errors.New("has no confirmed subscription")
	errWasMissing     = errors.New("was missing, and walferry may not list its subscriptions")
)

// topicState is what a session has seen of a topic. All clients of a target share it.
type topicState struct {
	subscribed atomic.Bool // a subscription or an archive was seen since the topic was last missing
	unchecked  atomic.Bool // the role may not list the subscriptions
	wasMissing atomic.Bool
}

// observe takes note of an error that says that the topic is missing. A topic that is created again has no subscriptions.
func (s *topicState) observe(err error) {
	if snsService.causeOfError(err) == missing {
		s.wasMissing.Store(true)
		s.subscribed.Store(false)
	}
}

const (
	whyUnsubscribed = "its events wait, so Postgres keeps all later events, and the other topics soon stop too"
	subscribe       = "subscribe its consumers; if there are several, `walferry pause` keeps the events until all are subscribed. " +
		"If nobody needs these events, add their topics to ignore.topics, which discards them and lets their rows be deleted"
	ignoreAll = ". The warning then ends if this entry of sink.sns has `topics`, and each database that uses it ignores all of them"
)

// archiveDays returns for how long a topic with these settings keeps its messages for later subscriptions, or 0. An archive that was turned
// off has the policy {}.
func archiveDays(settings map[string]string) int64 {
	var policy struct{ MessageRetentionPeriod json.Number } // with or without quotes
	if json.Unmarshal([]byte(settings["ArchivePolicy"]), &policy) != nil {
		return 0
	}
	days, _ := policy.MessageRetentionPeriod.Int64() // 0 if it is absent
	return days
}

// hasArchive is false if the settings cannot be read.
func (t *snsClient) hasArchive(ctx context.Context) bool {
	if !config.IsFIFO(t.arn) {
		return false
	}
	settings, err := t.settings(ctx)
	return err == nil && archiveDays(settings) > 0
}

// confirmedSubscriptions returns those of the first page that has any. A page has up to a hundred.
func (t *snsClient) confirmedSubscriptions(ctx context.Context) (confirmed []types.Subscription, _ error) {
	pages := sns.NewListSubscriptionsByTopicPaginator(t.api, &sns.ListSubscriptionsByTopicInput{TopicArn: &t.arn})
	for len(confirmed) == 0 && pages.HasMorePages() {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return nil, err
		}
		for _, s := range page.Subscriptions {
			if strings.HasPrefix(aws.ToString(s.SubscriptionArn), "arn:") { // or else it is PendingConfirmation or Deleted
				confirmed = append(confirmed, s)
			}
		}
	}
	return confirmed, nil
}

// checkSubscribed fails while SNS would acknowledge each message and discard it. Once it has passed, it asks no more.
func (t *snsClient) checkSubscribed(ctx context.Context) error {
	sendsUnchecked := t.unchecked.Load() && !t.wasMissing.Load()
	if t.subscribed.Load() || sendsUnchecked {
		return nil
	}
	confirmed, err := t.confirmedSubscriptions(ctx)
	mayOnlySend := err != nil && snsService.causeOfError(err) == denied
	hasNone := err == nil && len(confirmed) == 0
	mayHaveNone := mayOnlySend && t.wasMissing.Load() // the first request that succeeds would probably come before the first subscription
	switch {
	case (hasNone || mayHaveNone) && t.hasArchive(ctx):
	case hasNone:
		return errNoSubscription
	case mayHaveNone:
		return errWasMissing
	case mayOnlySend:
		t.unchecked.Store(true)
		return nil
	case err != nil:
		t.observe(err)
		return err
	}
	t.subscribed.Store(true)
	return nil
}

// mayGetEvents is false if cfg shows that no database publishes to the topic.
func (t *snsClient) mayGetEvents(cfg *config.Config) bool {
	for _, db := range cfg.Databases {
		isPublished := func(pattern string) bool { return config.MayPublishAny(&db, pattern) }
		for _, entry := range *cmp.Or(config.For(cfg, db).Sink.SNS, &config.SNSTopics{}) {
			takesEvents := len(entry.Topics) == 0 || slices.ContainsFunc(entry.Topics, isPublished)
			if entry.ARN == t.arn && takesEvents {
				return true
			}
		}
	}
	return false
}

func (t *snsClient) checkLosses(ctx context.Context, cfg *config.Config, found *finding.List, settings map[string]string) {
	const check = "subscriptions"
	confirmed, err := t.confirmedSubscriptions(ctx)
	if days := archiveDays(settings); days > 0 && len(confirmed) == 0 {
		found.Add(finding.Note, check, t.name+" needs no subscription, because it has an archive",
			fmt.Sprintf("a message that no subscription has replayed within the archive's %d-day retention is lost; %s", days, whyLoss),
			"give each later subscription a ReplayPolicy")
		return
	}
	if err != nil {
		found.Add(finding.Warning, check, t.name+" "+snsService.outcomeOfError(err).What, "if it has no subscription, it discards all messages",
			snsService.allow("sns:ListSubscriptionsByTopic"))
		return
	}
	if len(confirmed) == 0 && !t.mayGetEvents(cfg) {
		found.Add(finding.Note, check, t.name+" "+errNoSubscription.Error()+", and gets no events from the bridge",
			"its topics are ignored, or no source has them", "subscribe its consumers before you publish or replay events to it")
		return
	}
	if len(confirmed) == 0 {
		found.Add(finding.Warning, check, t.name+" "+errNoSubscription.Error(),
			whyUnsubscribed+"; a running bridge that has seen a subscription sends on until it restarts, and SNS discards those events", subscribe+ignoreAll)
		return
	}
	for _, s := range confirmed {
		toStandardQueue := aws.ToString(s.Protocol) == "sqs" && !config.IsFIFO(aws.ToString(s.Endpoint))
		if config.IsFIFO(t.arn) && toStandardQueue {
			found.Add(finding.Note, check, t.name+" delivers to the standard queue "+aws.ToString(s.Endpoint), whyStandard,
				"if its consumers need the order, subscribe a FIFO queue instead")
		}
	}
	found.Add(finding.Note, check, t.name+" discards a message that it cannot deliver, unless the subscription has a dead-letter queue", whyLoss,
		"give each subscription a redrive policy, and alert on the metric NumberOfNotificationsFailed")
}
