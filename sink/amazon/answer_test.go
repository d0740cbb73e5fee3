package amazon

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/sink/sender"
)

func queueAt(server string) *target {
	return newQueue(config.Queue{URL: queues.URLOf(server, "q"), Concurrency: 1})
}

// topicAt returns a topic that is known to have a subscription.
func topicAt(string) *target {
	topic := newTopic(config.SNSTopic{ARN: queues.ARNOf("q"), Concurrency: 1})
	topic.newClient(aws.Config{}).(*snsClient).subscribed.Store(true)
	return topic
}

// sendOne sends the body x to a server on loopback.
func sendOne(t *testing.T, server string, targetAt func(string) *target) sender.Outcome {
	t.Helper()
	if err := queues.InventLogin(); err != nil {
		t.Fatal(err)
	}
	t.Setenv("AWS_ENDPOINT_URL_SNS", server)
	q := targetAt(server)
	defer q.close()
	m := &message{}
	m.Value = []byte("x")
	return q.send(t.Context(), []*message{m})[0]
}

func TestAnswersOfSQS(t *testing.T) {
	const stored = `"Successful": [{"Id": "0", "MD5OfMessageBody": "9dd4e461268c8034f5c8564e155c67a6"}]`
	failed := func(code string) string {
		return fmt.Sprintf(`"Failed": [{"Id": "0", "Code": %q, "SenderFault": true, "Message": "s3cret"}]`, code)
	}
	whole := func(code string) string {
		return fmt.Sprintf(`{"__type": "com.amazonaws.sqs#%s", "message": "s3cret"}`, code)
	}
	checkAnswers(t, queueAt, []answerTest{
		{200, "{" + stored + "}", sender.Accepted, ""},
		{200, "{" + stored + ", " + failed("InternalError") + "}", sender.Failed, "InternalError"},
		{200, `{"Successful": [{"Id": "0", "MD5OfMessageBody": "00"}]}`, sender.Refused, "checksum"},
		{200, `{"Successful": [{"Id": "1"}, {}], "Failed": [{}]}`, sender.Failed, "leaves the event out"},
		{200, ``, sender.Failed, "leaves the event out"},
		{200, `<html>s3cret`, sender.Failed, "no valid answer"},
		{200, "{" + failed("InvalidMessageContents") + "}", sender.Refused, "InvalidMessageContents"},
		{200, "{" + failed("InvalidParameterValue") + "}", sender.Failed, "MaximumMessageSize"},
		{200, "{" + failed("ThrottlingException") + "}", sender.Overloaded, "Throttling"},
		{200, "{" + failed("KMS.NotFoundException") + "}", sender.Blocked, "KMS key"},
		{200, "{" + failed("a s3cret") + "}", sender.Failed, "lists the event as failed"},
		{400, whole("KmsThrottled"), sender.Overloaded, "KmsThrottled"},
		{400, whole("KmsAccessDenied"), sender.Blocked, "kms:GenerateDataKey"},
		{400, whole("AWS.SimpleQueueService.NonExistentQueue"), sender.Blocked, "create the queue"},
		{400, whole("BatchRequestTooLong"), sender.Failed, "BatchRequestTooLong"},
		{400, whole("UnsupportedOperation"), sender.Failed, "UnsupportedOperation"},
		{403, whole("RequestThrottled"), sender.Overloaded, "RequestThrottled"},
		{403, whole("InvalidClientTokenId"), sender.Blocked, "credentials"},
		{403, `s3cret`, sender.Blocked, "status 403"},
		{307, ``, sender.Blocked, "status 307"},
		{404, `s3cret`, sender.Blocked, "check its address"},
		{413, `s3cret`, sender.Failed, "status 413"},
		{503, whole("ServiceUnavailable"), sender.Overloaded, "ServiceUnavailable"},
	})
}

func TestAnswersOfSNS(t *testing.T) {
	result := func(list, member string) string {
		return fmt.Sprintf("<PublishBatchResponse><PublishBatchResult><%s><member>%s</member></%[1]s></PublishBatchResult></PublishBatchResponse>", list, member)
	}
	failed := func(code string) string {
		return result("Failed", "<Id>0</Id><Code>"+code+"</Code><SenderFault>true</SenderFault><Message>s3cret</Message>")
	}
	whole := func(code string) string {
		return "<ErrorResponse><Error><Code>" + code + "</Code><Message>s3cret</Message></Error></ErrorResponse>"
	}
	checkAnswers(t, topicAt, []answerTest{
		{200, result("Successful", "<Id>0</Id><MessageId>m</MessageId>"), sender.Accepted, ""},
		{200, result("Successful", "<Id>1</Id>"), sender.Failed, "leaves the event out"},
		{200, result("Successful", ""), sender.Failed, "leaves the event out"},
		{200, ``, sender.Failed, "leaves the event out"},
		{200, `<html>s3cret`, sender.Failed, ""},
		{200, failed("InternalError"), sender.Failed, "InternalError"},
		{200, failed("InvalidParameter"), sender.Failed, "MaximumMessageSize"},
		{200, failed("Throttled"), sender.Overloaded, "Throttled"},
		{400, whole("ParameterValueInvalid"), sender.Failed, "MaximumMessageSize"},
		{400, whole("BatchRequestTooLong"), sender.Failed, "MaximumMessageSize"},
		{400, whole("Throttling"), sender.Overloaded, "Throttling"},
		{400, whole("KMSThrottling"), sender.Overloaded, "KmsThrottling"},
		{400, whole("KMSDisabled"), sender.Blocked, "SNS topic's KMS key"},
		{403, whole("AuthorizationError"), sender.Blocked, "allow sns:Publish"},
		{403, whole("ExpiredToken"), sender.Blocked, "credentials"},
		{404, whole("NotFound"), sender.Blocked, "create the SNS topic"},
		{429, whole("Throttled"), sender.Overloaded, "Throttled"},
		{503, `s3cret`, sender.Overloaded, "status 503"},
	})
}

func TestATopicThatIsCreatedAgainWaitsForASubscription(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("Action") == "PublishBatch" { // the list of subscriptions is empty
			http.Error(w, "<ErrorResponse><Error><Code>NotFound</Code></Error></ErrorResponse>", http.StatusNotFound)
		}
	}))
	defer server.Close()
	topic := topicAt(server.URL)
	for _, want := range []string{"answers NotFound", "has no confirmed subscription"} {
		if got := sendOne(t, server.URL, func(string) *target { return topic }); got.Meaning != sender.Blocked || got.What != want {
			t.Errorf("got %+v, want %q", got, want)
		}
	}
}

type answerTest struct {
	status int
	body   string
	want   sender.Meaning
	says   string
}

func checkAnswers(t *testing.T, targetAt func(string) *target, tests []answerTest) {
	for _, test := range tests {
		requests := 0
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			requests++
			w.Header().Set("Location", "/elsewhere")
			w.WriteHeader(test.status)
			_, _ = io.WriteString(w, test.body)
		}))
		got := sendOne(t, server.URL, targetAt)
		server.Close()
		said := got.Explain("q")
		if got.Meaning != test.want || !strings.Contains(said, test.says) || strings.Contains(said+got.Status, "s3cret") || requests != 1 {
			t.Errorf("%d %s: got %v after %d requests: %s; want %v: %s", test.status, test.body, got.Meaning, requests, said, test.want, test.says)
		}
	}
}

func TestServersThatCannotBeReached(t *testing.T) {
	plain := httptest.NewServer(http.NotFoundHandler())
	defer plain.Close()
	untrusted := httptest.NewTLSServer(http.NotFoundHandler())
	defer untrusted.Close()
	for server, want := range map[string]string{"https://" + plain.Listener.Addr().String(): "does not speak TLS", untrusted.URL: "not trusted"} {
		if got := sendOne(t, server, queueAt); got.Meaning != sender.Blocked || !strings.Contains(got.What, want) {
			t.Errorf("got %+v, want %q", got, want)
		}
	}
}

// This makes no request.
func TestOnlyTheUsualHostIsLeftToTheClient(t *testing.T) {
	for server, isLeft := range map[string]bool{
		"https://sqs.eu-west-1.amazonaws.com":                true,
		"https://sqs.cn-north-1.amazonaws.com.cn":            true,
		"https://vpce-0a1b.sqs.eu-west-1.vpce.amazonaws.com": false,
		"http://localhost:9324":                              false,
	} {
		o := queueAt(server).newClient(aws.Config{}).(*sqsClient).api.Options()
		if (o.BaseEndpoint == nil) != isLeft || !isLeft && *o.BaseEndpoint != server {
			t.Errorf("%s: got the endpoint %v", server, o.BaseEndpoint)
		}
	}
}
