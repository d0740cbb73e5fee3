package config

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config/awsiam"
)

// SNSTopics are topics of Amazon SNS. An event goes to the first one whose patterns match its own topic.
type SNSTopics []SNSTopic

// SNSTopic is a standard or FIFO topic of Amazon SNS.
type SNSTopic struct {
	// ARN is that of the SNS topic, such as arn:aws:sns:eu-west-1:123456789012:events.fifo.
	ARN string `yaml:"arn,required"`
	// Topics are patterns with * for the topics of events. Default: all topics.
	Topics []string `yaml:"topics"`
	// Concurrency limits the parallel requests of each database: 1 to 1024. Default 16.
	Concurrency int `yaml:"concurrency" default:"16"`

	path string
}

const snsPath = "sink.sns"

// Key returns the YAML path of t, from the top of the file or from its entry of databases.
func (t *SNSTopic) Key() string { return cmp.Or(t.path, snsPath) }

func (t *SNSTopic) setKey(path string) { t.path = path }

func (t *SNSTopic) patterns() []string { return t.Topics }

var topicARN = regexp.MustCompile(`^arn:aws[a-z-]*:sns:([^:]+):\d{12}:([\w-]{1,256}(?:\.fifo)?)$`)

// RegionAndName returns those parts of the ARN. Both are "" if it is not that of a topic.
func (t *SNSTopic) RegionAndName() (region, name string) {
	parts := topicARN.FindStringSubmatch(t.ARN)
	if parts == nil {
		return "", ""
	}
	return parts[1], parts[2]
}

// snsRules checks the options of SNS.
type snsRules struct{ *document }

// check checks sink.sns. A topic cannot keep the state, so Postgres does.
func (d snsRules) check(c *Config) {
	if c.Sink.SNS == nil {
		return
	}
	c.State.Store = cmp.Or(c.State.Store, StorePostgres)
	all := *c.Sink.SNS
	for i := range all {
		t := &all[i]
		t.ARN = strings.TrimSpace(t.ARN)
		d.address(t, all[:i])
		d.must(1 <= t.Concurrency && t.Concurrency <= 1024, t.Key()+".concurrency", "be from 1 to 1024")
		checkTopics(d.document, t, all[:i])
	}
}

func (d snsRules) address(t *SNSTopic, earlier SNSTopics) {
	path := t.Key() + ".arn"
	region, _ := t.RegionAndName()
	same := slices.IndexFunc(earlier, func(other SNSTopic) bool { return other.ARN == t.ARN })
	switch {
	case !awsiam.IsRegion(region):
		d.errorf(path, "must be the ARN of an SNS topic, such as arn:aws:sns:eu-west-1:123456789012:events.fifo")
	case same >= 0:
		d.errorf(path, "must differ from that of %s, or the events of a key could overtake each other: list all its patterns in one place",
			earlier[same].Key())
	}
}

func (d snsRules) routing(path string, _ *Config, r *Routing) {
	if r.Columns[decode.Role("partition")] != "" {
		d.errorf(path+".columns.partition", "must be left out with %s: an SNS topic has no partitions", snsPath)
	}
	// If walferry chose among more, a new header could displace one by which a subscription filters.
	if n := len(AttributeHeaders(r)); n > maxSNSHeaders {
		d.errorf(path+".headers", "has %d headers that would be attributes, but the filters of SNS can see only %d: "+
			"put a colon into the names of those that no filter needs, such as app:region, to send them only in walferry-headers", n, maxSNSHeaders)
	}
}
