package config

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func parseSQS(section, table string) (*Config, error) {
	text := fmt.Sprintf("databases: [{name: a, dsn: 'postgres://u@h/d', slot: s, publication: p, outbox: [{%stable: t}]}]\nsink:\n  sqs: %s", table, section)
	return Parse("w.yaml", []byte(strings.ReplaceAll(text, "VALID", "url: 'https://h/1/a.fifo'")), noEnv)
}

func TestSQSMistakes(t *testing.T) {
	hermetic(t)
	for _, test := range []struct{ section, table, want string }{
		{"{concurrency: 1}", "", "sink.sqs.url is required"},
		{"{url: 'https://h/1/standard'}", "", "a standard queue neither keeps the order"},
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
		if _, err := parseSQS(test.section, test.table); err == nil || !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s %s: got %v, want %q and no secret", test.section, test.table, err, test.want)
		}
	}
}

// A queue has a required key, so the example shows it in comments.
func TestExampleShowsAQueueWithItsDefaults(t *testing.T) {
	hermetic(t)
	text, err := os.ReadFile("../../walferry.example.yaml")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "\n  sqs:")
	section, _, _ = strings.Cut(section, "\n\n")
	c, err := parseSQS(strings.ReplaceAll(section, "\n  #", "\n   "), "")
	if err != nil {
		t.Fatal(err)
	}
	if got := Changed(defaults[Queue](), (*c.Sink.SQS)[0]); !slices.Equal(got, []string{"url", "topics"}) {
		t.Errorf("these differ from their defaults: %v", got)
	}
	for _, f := range fields(reflect.ValueOf(Queue{})) {
		if !strings.Contains(section, " "+f.key+":") {
			t.Errorf("the example does not show %s", f.key)
		}
	}
}

func TestAnEntryOfDatabasesHasItsOwnQueues(t *testing.T) {
	hermetic(t)
	const text = `databases: [{name: a, dsn: 'postgres://u@h/d', slot: s, publication: p, outbox: [{table: t}], sink: {sqs: [{url: 'https://h/1/a'}]}}]`
	const want = "databases[0].sink.sqs[0].url must name a FIFO queue"
	if _, err := Parse("w.yaml", []byte(text), noEnv); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}
