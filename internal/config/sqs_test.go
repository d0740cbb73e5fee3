package config

import (
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func parseSink(key, section, table string) (*Config, error) {
	text := fmt.Sprintf("databases: [{name: a, dsn: 'postgres://u@h/d', slot: s, publication: p, outbox: [{%stable: t}]}]\nsink:\n  %s: %s", table, key, section)
	return Parse("w.yaml", []byte(strings.ReplaceAll(text, "VALID", "url: 'https://h/1/a.fifo'")), noEnv)
}

func TestSQSMistakes(t *testing.T) {
	hermetic(t)
	for _, test := range []struct{ section, table, want string }{
		{"{concurrency: 1}", "", "sink.sqs.url is required"},
		{"{url: 'arn:aws:sqs:eu-west-1:123456789012:a.fifo'}", "", "must be the URL of a queue"},
		{"{url: a.fifo}", "", "must be the URL of a queue"},
		{"{url: 'https://u:s3cret@h/1/a.fifo'}", "", "must be the URL of a queue"},
		{"{url: 'https://h/1/a.fifo?s3cret.fifo'}", "", "must be the URL of a queue"},
		{"{url: 'https://h/1/{aggregatetype}.fifo'}", "", "must be the URL of a queue"},
		{"[{VALID, concurrency: 0}]", "", "sink.sqs[0].concurrency must be from 1"},
		{"{VALID, aws_region: Ireland}", "", "sink.sqs.aws_region must be an AWS region"},
		{"[{VALID}, {url: 'https://h/1/b.fifo', topics: a.*}]", "", "sink.sqs[0] takes them"},
		{"[{VALID, topics: a}, {VALID}]", "", "sink.sqs[1].url must differ from that of sink.sqs[0]"},
		{"{VALID}", "columns: {partition: p}, ", "a queue has no partitions"},
	} {
		if _, err := parseSink("sqs", test.section, test.table); err == nil || !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s %s: got %v, want %q and no secret", test.section, test.table, err, test.want)
		}
	}
}

func TestSNSMistakes(t *testing.T) {
	hermetic(t)
	const valid = "arn: 'arn:aws-cn:sns:cn-north-1:123456789012:a'"
	for _, test := range []struct{ section, table, want string }{
		{"{concurrency: 1}", "", "sink.sns.arn is required"},
		{"{" + valid + "}", "headers: {a: id, b: id, c: id, d: id, e: type}, ", "has 5 headers that would be attributes"},
		{"{arn: events}", "", "must be the ARN of an SNS topic"},
		{"{arn: 'arn:aws:sqs:eu-west-1:123456789012:a'}", "", "must be the ARN of an SNS topic"},
		{"{arn: 'arn:aws:sns:*:123456789012:a'}", "", "must be the ARN of an SNS topic"},
		{"{arn: 'arn:aws:sns:eu-west-1:123456789012:a:a-subscription'}", "", "must be the ARN of an SNS topic"},
		{"[{" + valid + ", concurrency: 0}]", "", "sink.sns[0].concurrency must be from 1"},
		{"[{" + valid + ", topics: a}, {" + valid + "}]", "", "sink.sns[1].arn must differ from that of sink.sns[0]"},
		{"{" + valid + "}", "columns: {partition: p}, ", "has no partitions"},
	} {
		if _, err := parseSink("sns", test.section, test.table); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s %s: got %v, want %q", test.section, test.table, err, test.want)
		}
	}
}

func TestAnotherSNSTopicIsAnotherAddress(t *testing.T) {
	a := Config{Sink: Sink{SNS: &SNSTopics{{ARN: "arn:aws:sns:eu-west-1:123456789012:a"}}}}
	b := Config{Sink: Sink{SNS: &SNSTopics{{ARN: "arn:aws:sns:eu-west-1:123456789012:b"}}}}
	_, ofA := Address(a)
	_, ofB := Address(b)
	if ofA == ofB || sameAddress(&a, &b) || !sameAddress(&a, &a) {
		t.Errorf("got the hashes %s and %s, and the addresses %v and %v", ofA, ofB, addressesOf(&a), addressesOf(&b))
	}
}

// A queue and an SNS topic have a required key, so the example shows them in comments.
func TestExampleShowsSQSAndSNSWithTheirDefaults(t *testing.T) {
	hermetic(t)
	checkExampleOf(t, "sqs", "url", func(s Sink) Queue { return (*s.SQS)[0] })
	checkExampleOf(t, "sns", "arn", func(s Sink) SNSTopic { return (*s.SNS)[0] })
}

func checkExampleOf[T any](t *testing.T, key, required string, first func(Sink) T) {
	text, err := os.ReadFile("../../walferry.example.yaml")
	if err != nil {
		t.Fatal(err)
	}
	section := regexp.MustCompile(`\n  ` + key + `:((\n  # [- ] .*)+)`).FindStringSubmatch(string(text))[1]
	c, err := parseSink(key, strings.ReplaceAll(section, "\n  #", "\n   "), "")
	if err != nil {
		t.Fatal(err)
	}
	if got := Changed(defaults[T](), first(c.Sink)); !slices.Equal(got, []string{required, "topics"}) {
		t.Errorf("these keys of %s differ from their defaults: %v", key, got)
	}
	for _, f := range fields(reflect.ValueOf(first(c.Sink))) {
		if !strings.Contains(section, " "+f.key+":") {
			t.Errorf("the example of %s does not show %s", key, f.key)
		}
	}
}

func TestAnEntryOfDatabasesHasItsOwnQueues(t *testing.T) {
	hermetic(t)
	const text = `databases: [{name: a, dsn: 'postgres://u@h/d', slot: s, publication: p, outbox: [{table: t}], sink: {sqs: [{url: 'https://h/a'}]}}]`
	const want = "databases[0].sink.sqs[0].url must be the URL of a queue"
	if _, err := Parse("w.yaml", []byte(text), noEnv); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}
