package queues

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
)

// ARNOf returns the ARN of the SNS topic with that name.
func ARNOf(name string) string { return arnOf("sns", name) }

func arnOf(service, name string) string {
	return "arn:aws:" + service + ":" + region + ":" + Account + ":" + name
}

// CreateTopic creates the topic of ARNOf. It is a FIFO topic if its name ends with .fifo.
func CreateTopic(ctx context.Context, server, name string) error {
	attributes := map[string]string{}
	if isFIFO(name) {
		attributes["FifoTopic"] = "true"
	}
	return callSNS(ctx, server, url.Values{"Action": {"CreateTopic"}, "Name": {name}}, attributes)
}

// Subscribe creates a queue, and subscribes it to a topic with raw delivery. filter is a filter policy, or "".
func Subscribe(ctx context.Context, server, topicARN, queue, filter string) (*Queue, error) {
	q, err := Create(ctx, server, queue)
	if err != nil {
		return nil, err
	}
	attributes := map[string]string{"RawMessageDelivery": "true"}
	if filter != "" {
		attributes["FilterPolicy"] = filter
	}
	form := url.Values{"Action": {"Subscribe"}, "TopicArn": {topicARN}, "Protocol": {"sqs"}, "Endpoint": {arnOf("sqs", queue)}}
	return q, callSNS(ctx, server, form, attributes)
}

func callSNS(ctx context.Context, server string, form url.Values, attributes map[string]string) error {
	n := 0
	for key, value := range attributes {
		n++
		form.Set(fmt.Sprintf("Attributes.entry.%d.key", n), key)
		form.Set(fmt.Sprintf("Attributes.entry.%d.value", n), value)
	}
	out, err := http.NewRequestWithContext(ctx, http.MethodPost, server, strings.NewReader(form.Encode()))
	if err != nil {
		return err
	}
	out.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	status, body, err := exchange(out, "sns")
	if err == nil && status != http.StatusOK {
		return fmt.Errorf("%s is answered with %d: %s", form.Get("Action"), status, body)
	}
	return err
}
