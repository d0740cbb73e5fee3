package amazon

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sns"
	"github.com/aws/aws-sdk-go-v2/service/sns/types"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
)

var (
	errNoSubscription = errors.New("has no confirmed subscription")
	errWasMissing     = errors.New("was missing, and walferry may not list its subscriptions")
)

// topicState is what a session has seen of a topic. All clients of a target share it.
type topicState struct {
	subscribed atomic.Bool // a subscription was listed since the topic was last missing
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

const subscribe = "subscribe its consumers; if there are several, `walferry pause` keeps the events until all are subscribed"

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
	switch {
	case err == nil && len(confirmed) == 0:
		return errNoSubscription
	case mayOnlySend && t.wasMissing.Load(): // the first request that succeeds would probably come before the first subscription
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

func (t *snsClient) checkLosses(ctx context.Context, found *finding.List, _ map[string]string) {
	const check = "subscriptions"
	confirmed, err := t.confirmedSubscriptions(ctx)
	if err != nil {
		found.Add(finding.Warning, check, t.name+" "+snsService.outcomeOfError(err).What, "if it has no subscription, it discards all messages",
			snsService.allow("sns:ListSubscriptionsByTopic"))
		return
	}
	if len(confirmed) == 0 {
		found.Add(finding.Warning, check, t.name+" "+errNoSubscription.Error(),
			"its events wait, or are discarded if the running bridge has seen a subscription before", subscribe)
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
