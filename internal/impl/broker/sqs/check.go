package sqs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/impl/broker/sender"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/lib/quote"
)

const (
	whyQueue     = "its events wait in Postgres, and soon those of the other queues too"
	checkTimeout = 15 * time.Second

	day          = 24 * time.Hour
	maxRetention = 14 * day
	// attributeRoom is about what the attributes of a message need besides its key and headers.
	attributeRoom = 512
)

// Check implements broker.Checked. It sends no message.
func (b Broker) Check(ctx context.Context, cfg *config.Config, topics []string) finding.Broker {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	found := make([]finding.List, len(b.Queues))
	var checks sync.WaitGroup
	for i, settings := range b.Queues {
		checks.Go(func() {
			q := newQueue(settings)
			defer q.close()
			q.check(ctx, &found[i], int(cfg.Kafka.MaxRecord))
		})
	}
	checks.Wait()
	k := finding.Broker{Name: "SQS", List: slices.Concat(found...)}
	k.Answered = !slices.ContainsFunc(k.List, func(f finding.Finding) bool { return f.Err != nil })
	b.destination().CheckTopics(&k, topics)
	return k
}

func (q *queue) check(ctx context.Context, found *finding.List, maxRecord int) {
	client, err := q.connect(ctx)
	if err != nil {
		q.fail(found, "login", noLogin(err))
		return
	}
	all := []types.QueueAttributeName{types.QueueAttributeNameAll}
	answer, err := client.GetQueueAttributes(ctx, &sqs.GetQueueAttributesInput{QueueUrl: &q.URL, AttributeNames: all})
	if err != nil {
		q.fail(found, "queue", outcomeOfError(err))
		return
	}
	settings := answer.Attributes
	if settings["FifoQueue"] != "true" {
		found.Add(finding.Failure, "queue", q.name+" is no FIFO queue", "only a FIFO queue keeps the order of a key, and drops duplicates",
			"create a queue with the attribute FifoQueue=true, and put its URL into "+q.Key()+".url")
		return
	}
	found.OK("queue", "%s is a FIFO queue; only an event can check the permission to send", q.name)
	if limit, err := strconv.Atoi(settings["MaximumMessageSize"]); err == nil { // other servers with this API leave some settings out
		q.checkSize(found, limit, maxRecord)
	}
	if seconds, err := strconv.Atoi(settings["MessageRetentionPeriod"]); err == nil {
		q.checkRetention(found, time.Duration(seconds)*time.Second)
	}
	q.checkRedrive(found, settings["RedrivePolicy"])
}

// fail reports why the settings of the queue are not known.
func (q *queue) fail(found *finding.List, check string, o sender.Outcome) {
	if o.Cure == checkPolicy { // the bridge needs another permission, which it may have
		found.Add(finding.Warning, check, q.name+" "+o.What, "its settings are not checked, and some of them lose messages",
			"allow sqs:GetQueueAttributes on the queue; see docs/reference/permissions.md")
		return
	}
	found.Fail(check, whyQueue, hint.Errorf(cmp.Or(o.Cure, "try again"), "%s %s", q.name, o.What))
}

func (q *queue) checkSize(found *finding.List, limit, maxRecord int) {
	fitting := (limit - attributeRoom) / 4 * 3 // in base64
	if limit >= maxMessageBytes || maxRecord <= fitting {
		found.OK("message size", "%s takes messages of %d bytes", q.name, limit)
		return
	}
	cure := []string{q.setCommand("MaximumMessageSize", maxMessageBytes)}
	if kib := fitting >> 10; kib > 0 {
		cure = append(cure, fmt.Sprintf("or set sink.max_record to %dKiB, which makes larger events poison", kib))
	}
	found.Add(finding.Warning, "message size", fmt.Sprintf("%s takes only messages of %d bytes", q.name, limit),
		"a larger event waits until the limit is raised, and soon all later events do", cure...)
}

func (q *queue) checkRetention(found *finding.List, retention time.Duration) {
	const why = "walferry counts such an event as delivered, and `keep` deletes its row"
	const deletes = " deletes a message that no consumer has handled within "
	cure := q.setCommand("MessageRetentionPeriod", int(maxRetention.Seconds()))
	days := plural.Sprintf("%d day{|s}", int(retention/day))
	switch {
	case retention < day:
		found.Add(finding.Warning, "retention", q.name+deletes+retention.String(), why, cure)
	case retention < maxRetention:
		found.Add(finding.Note, "retention", q.name+deletes+days, why, cure)
	default:
		found.OK("retention", "%s keeps messages for %s, the most that SQS allows", q.name, days)
	}
}

func (q *queue) checkRedrive(found *finding.List, policy string) {
	if policy == "" {
		found.Add(finding.Note, "redrive policy", q.name+" has no dead-letter queue",
			"a message that its consumer keeps failing blocks its key, until SQS deletes it and the later ones for their age",
			"alert on the queue's metric ApproximateAgeOfOldestMessage")
		return
	}
	found.Add(finding.Note, "redrive policy", q.name+" moves a message that its consumer keeps failing to a dead-letter queue",
		"later events of its key then overtake it, and SQS deletes it there for its age",
		"alert on the metric ApproximateNumberOfMessagesVisible of the dead-letter queue")
}

// setCommand returns the command of AWS's CLI that changes a setting of the queue.
func (q *queue) setCommand(name string, value int) string {
	options := q.client.Options()
	place := "--region " + quote.Word(options.Region)
	if options.BaseEndpoint != nil { // otherwise the CLI asks AWS, whatever the host of the queue's URL is
		place += " --endpoint-url " + quote.Word(*options.BaseEndpoint)
	}
	return fmt.Sprintf("aws sqs set-queue-attributes %s --queue-url %s --attributes %s=%d", place, quote.Word(q.URL), name, value)
}
