package config

import (
	"cmp"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config/awsiam"
)

// Queues are queues of Amazon SQS. An event goes to the first one that takes its topic. [Sink] has a pointer to them, so that it stays comparable.
type Queues []Queue

// Queue is a standard or FIFO queue of Amazon SQS.
type Queue struct {
	// URL is that of the queue, such as https://sqs.eu-west-1.amazonaws.com/123456789012/events.fifo.
	URL string `yaml:"url,required"`
	// Topics are patterns with *. Default: all topics.
	Topics []string `yaml:"topics"`
	// Concurrency limits the parallel requests of each database: 1 to 1024. Default 16.
	Concurrency int `yaml:"concurrency" default:"16"`
	// AWSRegion is the region of the queue. Default "": that in its URL, or else that of AWS's configuration.
	AWSRegion string `yaml:"aws_region"`

	path string
}

const sqsPath = "sink.sqs"

// Key returns the YAML path of q, from the top of the file or from its entry of databases.
func (q *Queue) Key() string { return cmp.Or(q.path, sqsPath) }

func (q *Queue) setKey(path string) { q.path = path }

func (q *Queue) patterns() []string { return q.Topics }

// IsFIFO reports whether the URL of a queue, or the ARN of a topic, is that of one that keeps the order and drops duplicates.
func IsFIFO(address string) bool { return strings.HasSuffix(address, ".fifo") }

// queuePath matches the account and the name of a queue. Other servers with the API of SQS have more parts before the name.
var queuePath = regexp.MustCompile(`^(/[\w-]+){2,}(\.fifo)?$`)

// sqsRules checks the options of SQS.
type sqsRules struct{ *document }

// check checks sink.sqs. A queue cannot keep the state, so Postgres does.
func (d sqsRules) check(c *Config) {
	if c.Sink.SQS == nil {
		return
	}
	c.State.Store = cmp.Or(c.State.Store, StorePostgres)
	all := *c.Sink.SQS
	for i := range all {
		q := &all[i]
		q.URL = strings.TrimSpace(q.URL)
		d.address(q, all[:i])
		d.must(1 <= q.Concurrency && q.Concurrency <= 1024, q.Key()+".concurrency", "be from 1 to 1024")
		d.must(q.AWSRegion == "" || awsiam.IsRegion(q.AWSRegion), q.Key()+".aws_region", awsRegion)
		checkTopics(d.document, q, all[:i])
	}
}

func (d sqsRules) address(q *Queue, earlier Queues) {
	path := q.Key() + ".url"
	same := slices.IndexFunc(earlier, func(other Queue) bool { return other.URL == q.URL })
	switch {
	case !isQueueURL(q.URL):
		d.errorf(path, "must be the URL of a queue, such as https://sqs.eu-west-1.amazonaws.com/123456789012/events.fifo")
	case same >= 0:
		d.errorf(path, "must differ from that of %s, or the events of a key could overtake each other: list all topics of a queue in one place",
			earlier[same].Key())
	default:
		d.url(path, q.URL, true, false)
	}
}

func isQueueURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	isHTTP := u.Scheme == "https" || u.Scheme == "http"
	hasExtras := u.User != nil || strings.ContainsAny(text, "?#")
	return isHTTP && !hasExtras && queuePath.MatchString(u.Path)
}

func (d sqsRules) routing(path string, _ *Config, r *Routing) {
	if r.Columns[decode.Role("partition")] != "" {
		d.errorf(path+".columns.partition", "must be left out with %s: a queue has no partitions, and the key is the message group", sqsPath)
	}
}
