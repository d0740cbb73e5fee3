package config

import (
	"maps"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/route"
)

// Sink says where events go if not to Kafka, and has the options that apply to every destination.
type Sink struct {
	// File is a file that events are appended to, a JSON object on each line; - is standard output. Checkpoints need [State]. Default "": none.
	File string `yaml:"file"`
	// NATS is used if it has a URL.
	NATS NATS `yaml:"nats"`
	// RabbitMQ is used if it has a URL. The state is then in Postgres.
	RabbitMQ RabbitMQ `yaml:"rabbitmq"`
	// Webhook is used if it is not nil. The state is then in Postgres.
	Webhook *Webhooks `yaml:"webhook"`
	// SQS is used if it is not nil. The state is then in Postgres.
	SQS *Queues `yaml:"sqs" fingerprint:"omitzero"`
	// SNS is used if it is not nil. The state is then in Postgres.
	SNS *SNSTopics `yaml:"sns" fingerprint:"omitzero"`

	// The following keys are other names for those of [Kafka]. After parsing, only Kafka has their values.
	MaxRecord      Size           `yaml:"max_record"`
	MaxBuffered    Size           `yaml:"max_buffered"`
	PositionHeader string         `yaml:"position_header"`
	SchemaRegistry SchemaRegistry `yaml:"schema_registry"`
}

// destination is a choice of Sink.
type destination struct {
	key, name string // its YAML path, and its name in a sentence
	chosen    bool
	rules     func(*document) sinkRules
	// illegalTopic says why the destination does not allow a topic name, or returns "".
	illegalTopic func(name string) string
}

// sinkRules are the checks that a destination adds.
type sinkRules interface {
	// check checks the keys of the destination. It is called even if that is not chosen.
	check(c *Config)
	// routing refuses the options of a source of events that the chosen destination cannot honour.
	routing(path string, c *Config, r *Routing)
}

// kinds has a row for each destination but Kafka. The rows name no fields, so that one that leaves a part out does not compile.
func (s Sink) kinds() []destination {
	return []destination{
		{"sink.file", "the file", s.File != "", func(*document) sinkRules { return noRules{} }, route.IllegalTopic},
		{natsPath, "NATS", s.NATS.IsSet(), func(d *document) sinkRules { return natsRules{d} }, s.NATS.illegalSubject},
		{rabbitPath, "RabbitMQ", s.RabbitMQ.IsSet(), func(d *document) sinkRules { return rabbitRules{d} }, illegalShortText},
		{webhookPath, "the endpoint", s.Webhook != nil, func(d *document) sinkRules { return webhookRules{d} }, illegalShortText},
		{sqsPath, "SQS", s.SQS != nil, func(d *document) sinkRules { return sqsRules{d} }, illegalShortText},
		{snsPath, "SNS", s.SNS != nil, func(d *document) sinkRules { return snsRules{d} }, illegalShortText},
	}
}

// noRules are those of a destination that has no keys to check, and honours every option.
type noRules struct{}

func (noRules) check(*Config) {}

func (noRules) routing(string, *Config, *Routing) {}

// destinations returns those that s chooses. A valid Sink has none, which means Kafka, or one.
func (s Sink) destinations() []destination {
	return slices.DeleteFunc(s.kinds(), func(d destination) bool { return !d.chosen })
}

// IsKafka reports whether events go to Kafka.
func (s Sink) IsKafka() bool { return len(s.destinations()) == 0 }

// Name returns the name of the destination in a sentence, such as "Kafka".
func (s Sink) Name() string {
	if all := s.destinations(); len(all) > 0 {
		return all[0].name
	}
	return "Kafka"
}

// SinkKey returns the key that chooses the destination of s, such as "kafka" or "file".
func SinkKey(s Sink) string {
	if all := s.destinations(); len(all) > 0 {
		return strings.TrimPrefix(all[0].key, "sink.")
	}
	return "kafka"
}

// sharedKeys are the keys that both sink and kafka have.
var sharedKeys = []string{"max_record", "max_buffered", "position_header", "schema_registry"}

// sink checks that there is exactly one destination, and that the other options fit it. Only Kafka has a checkpoint topic.
func (d validator) sink(c *Config) {
	share(d.document, "max_record", &c.Sink.MaxRecord, &c.Kafka.MaxRecord)
	share(d.document, "max_buffered", &c.Sink.MaxBuffered, &c.Kafka.MaxBuffered)
	share(d.document, "position_header", &c.Sink.PositionHeader, &c.Kafka.PositionHeader)
	share(d.document, "schema_registry", &c.Sink.SchemaRegistry, &c.Kafka.SchemaRegistry)
	all := c.Sink.destinations()
	if len(all) == 0 {
		if len(c.Kafka.Brokers) == 0 {
			d.errorf("kafka.brokers", "is required, unless sink.nats, sink.rabbitmq, sink.webhook, sink.sqs, sink.sns or sink.file is set")
		}
		return
	}
	key := all[0].key
	switch {
	case len(all) > 1:
		d.errorf(all[1].key, "must not be set together with %s", key)
	case len(c.Kafka.Brokers) > 0:
		d.errorf(key, "must not be set together with kafka.brokers")
	case c.Sink.File == "":
		d.withoutKafka(key)
	}
	if c.ExactlyOnce() {
		d.errorf("delivery", "must be left out with %s: %s cannot commit events and checkpoints together", key, all[0].name)
	}
	if _, given := d.nodes["checkpoint.topic"]; given && c.Checkpoint.Topic != "" {
		d.errorf("checkpoint.topic", "must be left out with %s, which has no such topic; see state.store", key)
	}
	c.Checkpoint.Topic = ""
}

// share moves the value of sink.KEY to kafka.KEY. Errors then name the key that the file has.
func share[T comparable](d *document, key string, from, to *T) {
	var zero T
	if _, given := d.nodes["sink."+key]; !given {
		return
	}
	if _, both := d.nodes["kafka."+key]; both {
		d.errorf("sink."+key, "must not be set together with kafka.%s, which is the same option", key)
	}
	*to, *from = *from, zero
	d.shared = append(d.shared, key)
}

// written returns the YAML path under which the file has, or should have, the option at path.
func (d *document) written(path string) string {
	rest, ok := strings.CutPrefix(path, "kafka.")
	if key, _, _ := strings.Cut(rest, "."); ok && slices.Contains(d.shared, key) {
		path = "sink." + rest
	}
	return d.scope.place(path)
}

// withoutKafka refuses the options of Kafka's client beside the broker at key, because they would have no effect.
func (d validator) withoutKafka(key string) {
	for _, path := range slices.Sorted(maps.Keys(d.nodes)) {
		if name, ok := strings.CutPrefix(path, "kafka."); ok && !strings.ContainsAny(name, ".[") && !slices.Contains(sharedKeys, name) {
			d.errorf(path, "must be left out with %s, where it has no effect", key)
		}
	}
	for _, name := range sharedKeys {
		if _, given := d.nodes["kafka."+name]; !given {
			d.shared = append(d.shared, name)
		}
	}
}
