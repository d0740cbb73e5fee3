// Package queues creates and reads queues of a local server with the API of Amazon SQS, and topics of SNS, for tests and the demo. It follows docs/guides/sqs.md,
// and shares no code with the sink or with AWS's client.
package queues

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// Account owns all queues and topics.
	Account     = "000000000000"
	region      = "eu-west-1"
	contentType = "application/x-amz-json-1.0"
)

// Queue is a queue, with a consumer that keeps all events. It is safe for concurrent use.
type Queue struct {
	URL    string
	server string

	mu     sync.Mutex
	events []Event
}

// client keeps its connections, because a new one costs ElasticMQ more than a request.
var client = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64, IdleConnTimeout: 30 * time.Second}}

type object = map[string]any

// URLOf returns the URL of the queue with that name.
func URLOf(server, name string) string { return server + "/" + Account + "/" + name }

func isFIFO(name string) bool { return strings.HasSuffix(name, ".fifo") }

// Create creates the queue of URLOf, unless it exists. It is a FIFO queue if its name ends with .fifo.
func Create(ctx context.Context, server, name string) (*Queue, error) {
	q := &Queue{URL: URLOf(server, name), server: server}
	attributes := object{"VisibilityTimeout": "600"}
	if isFIFO(name) {
		attributes["FifoQueue"] = "true"
	}
	return q, q.call(ctx, "CreateQueue", object{"QueueName": name, "Attributes": attributes}, &object{})
}

// Send sends a message without attributes to a standard queue, as AWS's console does.
func (q *Queue) Send(ctx context.Context, body string) error {
	return q.call(ctx, "SendMessage", object{"QueueUrl": q.URL, "MessageBody": body}, &object{})
}

// Delete deletes the queue with its messages.
func (q *Queue) Delete(ctx context.Context) error {
	return q.call(ctx, "DeleteQueue", object{"QueueUrl": q.URL}, &object{})
}

// Events consumes the messages of the queue, and returns all events so far. Do not change them.
func (q *Queue) Events(ctx context.Context) ([]Event, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for {
		if n, err := q.consume(ctx); n == 0 || err != nil {
			return slices.Clip(q.events), err
		}
	}
}

// Poll is like Events, but consumes only a few messages.
func (q *Queue) Poll(ctx context.Context) ([]Event, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	_, err := q.consume(ctx)
	return slices.Clip(q.events), err
}

// consume receives and deletes some messages, and returns their number.
func (q *Queue) consume(ctx context.Context) (int, error) {
	var received struct{ Messages []Message }
	request := object{"QueueUrl": q.URL, "MaxNumberOfMessages": 10, "MessageAttributeNames": []string{"All"}, "AttributeNames": []string{"All"}}
	if err := q.call(ctx, "ReceiveMessage", request, &received); err != nil || len(received.Messages) == 0 {
		return 0, err
	}
	var receipts []object
	for i, m := range received.Messages {
		e, err := m.Event()
		if err != nil {
			return 0, err
		}
		q.events = append(q.events, e)
		receipts = append(receipts, object{"Id": strconv.Itoa(i), "ReceiptHandle": m.ReceiptHandle})
	}
	var deleted struct{ Failed []object }
	err := q.call(ctx, "DeleteMessageBatch", object{"QueueUrl": q.URL, "Entries": receipts}, &deleted)
	if len(deleted.Failed) > 0 {
		return 0, fmt.Errorf("delete messages: %v", deleted.Failed)
	}
	return len(receipts), err
}

func (q *Queue) call(ctx context.Context, action string, request, answer any) error {
	status, body, err := post(ctx, q.server, action, request)
	if err != nil {
		return err
	}
	if status != http.StatusOK {
		return fmt.Errorf("%s is answered with %d: %s", action, status, body)
	}
	if len(body) == 0 {
		return nil
	}
	return json.Unmarshal(body, answer)
}

// post sends a request to SQS.
func post(ctx context.Context, server, action string, request any) (status int, body []byte, err error) {
	text, err := json.Marshal(request)
	if err != nil {
		return 0, nil, err
	}
	out, err := http.NewRequestWithContext(ctx, http.MethodPost, server, bytes.NewReader(text))
	if err != nil {
		return 0, nil, err
	}
	out.Header.Set("Content-Type", contentType)
	out.Header.Set("X-Amz-Target", "AmazonSQS."+action)
	return exchange(out, "sqs")
}

// exchange sends a request with only the scope of a signature, by which moto chooses the service.
func exchange(out *http.Request, service string) (status int, body []byte, err error) {
	out.Header.Set("Authorization", "AWS4-HMAC-SHA256 Credential="+AccessKey+"/20260101/"+region+"/"+service+"/aws4_request")
	in, err := client.Do(out)
	if err != nil {
		return 0, nil, err
	}
	defer in.Body.Close()
	body, err = io.ReadAll(in.Body)
	return in.StatusCode, body, err
}
