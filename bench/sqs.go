package main

import (
	"context"
	"crypto/md5" //nolint:gosec // it is the checksum of SQS
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"sync/atomic"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"golang.org/x/sync/errgroup"

	"github.com/walferry/walferry/internal/testkit/queues"
)

const (
	// sqsName is a backlog, and walferry as a contestant that sends it to a queue.
	sqsName = "sqs"
	// sqsSmall is the backlog of Debezium Server, which sends one event in a request, and one request at a time.
	sqsSmall = "sqs_small"
)

const (
	queueRequests = 16 // walferry's default
	queueBatch    = 10
	queueRegion   = "eu-west-1"
)

func queueing(events int64) experiment {
	return experiment{3, []spec{
		{name: sqsName, fills: mix("rows", events), onRequest: true, contestants: []string{sqsName, sqsName + bareClient, sqsName + whileAway}},
		{name: sqsSmall, fills: mix("rows", 1000), onRequest: true, contestants: []string{sqsName + byDebezium}},
	}}
}

// queueOutlet is an endpointOutlet that answers like SQS. ElasticMQ would set the rate of all contestants.
type queueOutlet struct{ endpointOutlet }

func startQueue() (_ outlet, stop func() error, _ error) {
	if err := queues.InventLogin(); err != nil { // all contestants inherit it
		return nil, nil, err
	}
	q := &queueOutlet{}
	server := httptest.NewServer(q)
	q.url = server.URL
	return q, func() error { server.Close(); return nil }, nil
}

type queueMessage struct {
	ID   string `json:"Id"`
	Body string `json:"MessageBody"`
}

type queueReceipt struct {
	ID        string `json:"Id,omitempty"`
	MessageID string `json:"MessageId"`
	Checksum  string `json:"MD5OfMessageBody"`
}

func (m queueMessage) receipt() queueReceipt {
	sum := md5.Sum([]byte(m.Body)) //nolint:gosec // see the import
	return queueReceipt{ID: m.ID, MessageID: "6f1c2a9e-0d4b-4c57-9a38-5e7b1d20c843", Checksum: hex.EncodeToString(sum[:])}
}

// ServeHTTP answers SendMessage and SendMessageBatch. Its own work is a part of the round trip.
func (q *queueOutlet) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	q.frozen.RLock()
	defer q.frozen.RUnlock()
	roundTrip, cancel := context.WithTimeout(r.Context(), answerAfter)
	defer cancel()
	var request struct {
		queueMessage
		Entries []queueMessage
	}
	if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	var answer any = request.receipt()
	if len(request.Entries) > 0 {
		receipts := make([]queueReceipt, len(request.Entries))
		for i, m := range request.Entries {
			receipts[i] = m.receipt()
		}
		answer = map[string]any{"Successful": receipts}
	}
	<-roundTrip.Done()
	q.events.Add(int64(max(1, len(request.Entries))))
	w.Header().Set("Content-Type", "application/x-amz-json-1.0")
	_ = json.NewEncoder(w).Encode(answer) // the client may be gone
}

func (q *queueOutlet) addr() string { return queues.URLOf(q.url, "bench") }

func (*queueOutlet) family(context.Context, string, workload) (none family, _ error) {
	return none, errors.New("the workloads are not measured with SQS")
}

func (q *queueOutlet) walferryKeys() string { return fmt.Sprintf("sink: {sqs: {url: %q}}\n", q.addr()) }

func (q *queueOutlet) debeziumKeys(string) string {
	return `debezium.sink.type=sqs
debezium.sink.sqs.region=` + queueRegion + `
debezium.sink.sqs.endpoint=` + q.url + `
debezium.sink.sqs.queue.url=` + q.addr() + `
`
}

// produceToQueue is produce with AWS's client: full batches in any order, whose messages have the attributes that walferry's have.
func produceToQueue(ctx context.Context, queue, topic string, payloads [][]byte, events int64) error {
	u, err := url.Parse(queue)
	if err != nil {
		return err
	}
	client := sqs.New(sqs.Options{
		BaseEndpoint: new("http://" + u.Host),
		Region:       queueRegion,
		Credentials:  credentials.NewStaticCredentialsProvider(queues.AccessKey, queues.SecretKey, ""),
		HTTPClient:   &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: queueRequests}},
		Retryer:      aws.NopRetryer{},
	})
	var taken atomic.Int64
	senders, ctx := errgroup.WithContext(ctx)
	for range queueRequests {
		senders.Go(func() error {
			for end := taken.Add(queueBatch); end <= events; end = taken.Add(queueBatch) {
				batch := &sqs.SendMessageBatchInput{QueueUrl: &queue}
				for i := end - queueBatch; i < end; i++ {
					batch.Entries = append(batch.Entries, queueEntry(i, topic, payloads[i%int64(len(payloads))]))
				}
				if _, err := client.SendMessageBatch(ctx, batch); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return senders.Wait()
}

func queueEntry(i int64, topic string, payload []byte) types.SendMessageBatchRequestEntry {
	text := func(value string) types.MessageAttributeValue {
		return types.MessageAttributeValue{DataType: new("String"), StringValue: &value}
	}
	key := strconv.FormatInt(i%keys, 10)
	id := rand.Text() + "----------" // as long as a UUID
	return types.SendMessageBatchRequestEntry{
		Id:                     new(strconv.FormatInt(i%queueBatch, 10)),
		MessageBody:            new(string(payload)),
		MessageGroupId:         &key,
		MessageDeduplicationId: new(id[:24]),
		MessageAttributes: map[string]types.MessageAttributeValue{
			"id":               text(id),
			keyHeader:          text(key),
			"walferry-topic":   text(topic),
			"walferry-time":    text("2027-01-15T08:00:00.000005Z"),
			"walferry-headers": text("id=" + id + "&walferry-position=7312345678901234567%2F1%2F0%2F17C64E8%2F0"),
		},
	}
}
