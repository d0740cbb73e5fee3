package main

import (
	"context"
	"crypto/md5" //nolint:gosec // it is the checksum of SQS
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"golang.org/x/sync/errgroup"

	"github.com/walferry/walferry/internal/testkit/queues"
)

const (
	// sqsName is a backlog, and walferry as a contestant that sends it to a FIFO queue.
	sqsName = "sqs"
	// sqsStandard and snsName send that backlog to a standard queue, and to a FIFO topic.
	sqsStandard = "sqs_standard"
	snsName     = "sns"
	// sqsSmall is the backlog of Debezium Server, which sends one event in a request, and one request at a time.
	sqsSmall = "sqs_small"
)

const (
	queueRequests = 16 // walferry's default
	queueBatch    = 10
	queueRegion   = "eu-west-1"
)

func queueing(events int64) experiment {
	var contestants []string
	for _, to := range []string{sqsName, sqsStandard, snsName} {
		contestants = append(contestants, to, to+bareClient, to+whileAway)
	}
	return experiment{3, []spec{
		{name: sqsName, fills: mix("rows", events), onRequest: true, contestants: contestants},
		{name: sqsSmall, fills: mix("rows", 1000), onRequest: true, contestants: []string{sqsName + byDebezium}},
	}}
}

// queueOutlet is an endpointOutlet that answers like SQS and SNS. ElasticMQ would set the rate of all contestants.
type queueOutlet struct {
	endpointOutlet
	name string // of its contestant
}

// inventLogin runs once, because it removes the variable with the address of SNS.
var inventLogin = sync.OnceValue(queues.InventLogin)

func startQueue(name string) (_ outlet, stop func() error, _ error) {
	if err := inventLogin(); err != nil { // all contestants inherit it
		return nil, nil, err
	}
	q := &queueOutlet{name: name}
	server := httptest.NewServer(q)
	q.url = server.URL
	if name == snsName {
		if err := os.Setenv("AWS_ENDPOINT_URL_SNS", q.url); err != nil {
			server.Close()
			return nil, nil, err
		}
	}
	return q, func() error { server.Close(); return nil }, nil
}

// ServeHTTP takes answerAfter for each request. Its own work is a part of the round trip.
func (q *queueOutlet) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	q.frozen.RLock()
	defer q.frozen.RUnlock()
	roundTrip := time.After(answerAfter)
	request := make([]byte, max(r.ContentLength, 0))
	if _, err := io.ReadFull(r.Body, request); err != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	answerTo := answerBatch
	switch {
	case q.name == snsName:
		answerTo = answerTopic
	case r.Header.Get("X-Amz-Target") == "":
		answerTo = answerForm
	}
	answer, events := answerTo(string(request))
	<-roundTrip
	q.events.Add(int64(events))
	_, _ = io.WriteString(w, answer) // the client may be gone
}

const messageID = "6f1c2a9e-0d4b-4c57-9a38-5e7b1d20c843"

// answerBatch answers SendMessageBatch in JSON.
func answerBatch(request string) (answer string, events int) {
	ids := membersNamed("Id", request)
	receipts := make([]string, len(ids))
	for i, body := range membersNamed("MessageBody", request) {
		receipts[i] = `{"Id":"` + ids[i] + `","MessageId":"` + messageID + `","MD5OfMessageBody":"` + checksum(body) + `"}`
	}
	return `{"Successful":[` + strings.Join(receipts, ",") + "]}", len(receipts)
}

// answerForm answers SendMessage in the older protocol of SQS, which Debezium Server speaks.
func answerForm(request string) (answer string, events int) {
	form, _ := url.ParseQuery(request) // after an error, the client finds a wrong checksum
	receipt := "<MessageId>" + messageID + "</MessageId><MD5OfMessageBody>" + checksum(form.Get("MessageBody")) + "</MD5OfMessageBody>"
	return "<SendMessageResponse><SendMessageResult>" + receipt + "</SendMessageResult></SendMessageResponse>", 1
}

func checksum(body string) string {
	sum := md5.Sum([]byte(body)) //nolint:gosec // see the import
	return hex.EncodeToString(sum[:])
}

// membersNamed returns the strings with that name in compact JSON. A whole decoder would take the cores from the contestants.
func membersNamed(name, text string) (values []string) {
	for _, rest := range strings.Split(text, `"`+name+`":`)[1:] {
		quoted, _ := strconv.QuotedPrefix(rest) // after an error, the client finds a wrong checksum
		value, _ := strconv.Unquote(quoted)
		values = append(values, value)
	}
	return values
}

func (q *queueOutlet) addr() string {
	switch q.name {
	case snsName:
		return snsName + "://" + q.Addr()
	case sqsStandard:
		return queues.URLOf(q.url, "bench")
	}
	return queues.URLOf(q.url, "bench.fifo")
}

func (*queueOutlet) family(context.Context, string, workload) (none family, _ error) {
	return none, errors.New("the workloads are not measured with SQS or SNS")
}

func (q *queueOutlet) walferryKeys() string {
	if q.name == snsName {
		return fmt.Sprintf("sink: {sns: {arn: %q}}\n", topicARN)
	}
	return fmt.Sprintf("sink: {sqs: {url: %q}}\n", q.addr())
}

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
	client := sqs.NewFromConfig(bareAWSConfig(u.Host))
	return sendBatches(ctx, topic, payloads, events, func(ctx context.Context, entries []types.SendMessageBatchRequestEntry) error {
		if !strings.HasSuffix(queue, ".fifo") {
			for i := range entries {
				entries[i].MessageGroupId = nil
				entries[i].MessageDeduplicationId = nil
			}
		}
		_, err := client.SendMessageBatch(ctx, &sqs.SendMessageBatchInput{QueueUrl: &queue, Entries: entries})
		return err
	})
}

func bareAWSConfig(host string) aws.Config {
	return aws.Config{
		BaseEndpoint: new("http://" + host),
		Region:       queueRegion,
		Credentials:  credentials.NewStaticCredentialsProvider(queues.AccessKey, queues.SecretKey, ""),
		HTTPClient:   &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: queueRequests}},
		Retryer:      func() aws.Retryer { return aws.NopRetryer{} },
	}
}

// sendBatches calls send in parallel with full batches of events.
func sendBatches(ctx context.Context, topic string, payloads [][]byte, events int64, send func(context.Context, []types.SendMessageBatchRequestEntry) error) error {
	var taken atomic.Int64
	senders, ctx := errgroup.WithContext(ctx)
	for range queueRequests {
		senders.Go(func() error {
			for end := taken.Add(queueBatch); end <= events; end = taken.Add(queueBatch) {
				var entries []types.SendMessageBatchRequestEntry
				for i := end - queueBatch; i < end; i++ {
					entries = append(entries, queueEntry(i, topic, payloads[i%int64(len(payloads))]))
				}
				if err := send(ctx, entries); err != nil {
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
			"walferry-id":      text(id),
			keyHeader:          text(key),
			"walferry-topic":   text(topic),
			"walferry-time":    text("2027-01-15T08:00:00.000005Z"),
			"walferry-headers": text("id=" + id + "&walferry-position=7312345678901234567%2F1%2F0%2F17C64E8%2F0"),
		},
	}
}
