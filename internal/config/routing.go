package config

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config/input"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/route/debezium"
)

// Routing says what becomes of the events of one source: an outbox table, or the logical messages with one prefix. For logical messages,
// "column" means a member of the message. docs/guides/records.md describes the options.
type Routing struct {
	Columns Columns `yaml:"columns"`
	// Topic is the name of the topic, with the placeholders of [route.ParseTemplate]. Default outbox.event.{aggregatetype}.
	Topic string `yaml:"topic" default:"outbox.event.{aggregatetype}"`
	// AllowedTopics are the only topics that events may go to; * stands for any text. Default: all topics.
	AllowedTopics []string `yaml:"allowed_topics"`
	// Headers maps Kafka header names to the columns that supply their values. Values are sent in Postgres' text format, and NULL omits the header.
	Headers map[string]string `yaml:"headers"`
	// Properties maps properties of a RabbitMQ message, such as correlation_id, to the columns that supply their values. NULL omits the property.
	Properties map[string]string `yaml:"properties"`
	// TypedHeaders lets the members of the headers column keep their JSON types with RabbitMQ. Default false: each is sent as text.
	TypedHeaders bool `yaml:"typed_headers" default:"false"`
	// TypeHeader is the value of typeHeaderKey, and empty in a valid file. Its place is a part of [Fingerprint].
	TypeHeader string
	// AllowNullKey publishes events whose aggregate ID is NULL, as records without a key. Kafka spreads them over all partitions, so they have no
	// order. Default false: such an event can never be published.
	AllowNullKey bool `yaml:"allow_null_key" default:"false"`
	// ByteaKey says what the key is if the aggregate ID is a bytea column: its bytes, or hex, the text that Postgres prints. Default hex.
	ByteaKey string `yaml:"bytea_key" default:"hex" enum:"hex|bytes"`
	// Tombstones says which payloads become records without a value: on_null, on_empty (NULL or no bytes), or never. Default on_null.
	Tombstones string `yaml:"tombstones" default:"on_null" enum:"on_null|on_empty|never"`
	// Format says what the value of a record is. Default payload: the payload as it is.
	Format string `yaml:"format" default:"payload" enum:"payload|envelope|cloudevents_binary|cloudevents_structured"`
	// ContentType is the media type of the payloads; with the format payload, it becomes the header content-type.
	// Default "": the type of the payload column decides.
	ContentType string `yaml:"content_type"`
	// CloudEventsSource is the attribute source. Default /NAME/{table.schema}/{table.name}, or /NAME for logical messages; NAME is [Database.Name].
	CloudEventsSource string `yaml:"cloudevents_source"`
	Schema            Schema `yaml:"schema"`
	// OnPoison is the policy for an event that can never be published. With halt, the default, publishing stops until an operator decides what to do.
	// With dead_letter, which requires [Checkpoint], the event's original bytes go to [Kafka.DeadLetterTopic]. If every row of the table is affected,
	// or a topic is missing or not writable, publishing halts under either policy.
	OnPoison string `yaml:"on_poison" default:"halt" enum:"halt|dead_letter"`
	// OnPoisonKind overrides OnPoison for some of [route.Kinds]. For rows that are too_large, there is also the policy claim_check.
	OnPoisonKind map[string]string `yaml:"on_poison_kind"`
	// ParkKeys makes dead letters of events whose key has a dead letter, so that `walferry dlq retry` can publish all in order. Default false.
	ParkKeys bool `yaml:"park_keys" default:"false"`
	// Debezium holds options of Debezium's outbox event router and its converters. If there are any, records are those that Debezium writes,
	// and parsing sets Columns, Topic and AllowNullKey from them. docs/reference/debezium.md lists them.
	Debezium map[string]string `yaml:"debezium"`
	// DebeziumOptions is the parsed form of Debezium, or nil.
	DebeziumOptions *debezium.Options `json:"-"`
}

// Columns holds the name of the column for each of [decode.Roles], spelled exactly as in the catalog, or "" for none. The names of the roles
// are the YAML keys. The table need not have the event type column, unless something uses it.
type Columns [len(decode.Roles)]string

// The policies for an event that can never be published.
const (
	Halt       = "halt"        // wait for an operator
	DeadLetter = "dead_letter" // send it to the dead-letter topic
	ClaimCheck = "claim_check" // publish a reference to the row instead of its payload
)

// Policy returns Halt or DeadLetter for a kind of poison. If an event is too large even as a claim check, OnPoison applies.
func (r *Routing) Policy(kind route.Kind) string {
	if policy := r.OnPoisonKind[string(kind)]; policy != "" && policy != ClaimCheck {
		return policy
	}
	return r.OnPoison
}

// KeyIsBytes reports whether a bytea column gives its bytes as the key.
func (r *Routing) KeyIsBytes() bool { return r.ByteaKey == "bytes" }

// MakesDeadLetters reports whether events may become dead letters without an operator's decision.
func (r *Routing) MakesDeadLetters() bool {
	return r.ParkKeys || slices.ContainsFunc(route.Kinds, func(kind route.Kind) bool { return r.Policy(kind) == DeadLetter })
}

// routingRules checks the sources of events of a database, and how their events become messages.
type routingRules struct{ *document }

// outboxes checks the outbox tables of db, and moves the patterns among them to db.Patterns.
func (d routingRules) outboxes(path string, c *Config, db *Database) {
	all, tables := db.Outbox, make(map[string]string)
	db.Outbox = nil
	for i, outbox := range all {
		path := fmt.Sprintf("%s[%d]", path, i)
		d.table(path+".table", &outbox)
		validator(d).notState(path+".table", c, outbox.Table)
		d.unique(tables, path+".table", outbox.Table, "its database")
		d.mustName(outbox.OrderColumn == "" || isIdentifier(outbox.OrderColumn), outbox.OrderColumn, path+".order_column", columnName)
		d.mustName(outbox.TimeColumn == "" || isIdentifier(outbox.TimeColumn), outbox.TimeColumn, path+".time_column", columnName)
		d.routing(path, c, &outbox.Routing, true)
		for column, former := range outbox.FormerColumns {
			d.mustName(isIdentifier(former) && former != column, former, path+".former_columns."+column, "be the name of another column")
		}
		if strings.Contains(outbox.Table, "*") {
			db.Patterns = append(db.Patterns, outbox)
		} else {
			db.Outbox = append(db.Outbox, outbox)
		}
	}
}

// messages checks the message prefixes of db.
func (d routingRules) messages(database string, c *Config, db *Database) {
	path, prefixes := database+".messages", make(map[string]string)
	_, section := d.nodes[path]
	if _, list := d.nodes[path+"[0]"]; list {
		db.PrefixGiven = true
		for i := range db.Messages {
			path, m := fmt.Sprintf("%s[%d]", path, i), &db.Messages[i]
			d.must(m.Prefix != "" && len(m.Prefix) <= decode.MaxPrefix, path+".prefix", "have 1 to %d bytes", decode.MaxPrefix)
			d.unique(prefixes, path+".prefix", m.Prefix, "its database")
			d.routing(path, c, &m.Routing, false)
		}
		return
	}
	if len(db.Messages) == 0 {
		db.Messages = []Messages{defaults[Messages]()}
	}
	if db.Polls() { // no earlier version has polled, so none has published messages by default
		db.PrefixGiven = true
		return
	}
	if _, db.PrefixGiven = d.nodes[path+".prefix"]; section && !db.PrefixGiven {
		d.warnf(path, "has no prefix: no logical message is an event, unless an earlier version has written the checkpoint; set messages.prefix")
	}
	if m := &db.Messages[0]; m.Prefix != "" || section && !db.PrefixGiven {
		d.must(len(m.Prefix) <= decode.MaxPrefix, path+".prefix", "have at most %d bytes", decode.MaxPrefix)
		d.routing(path, c, &m.Routing, false)
	} else if len(db.Outbox)+len(db.Patterns) == 0 && db.PrefixGiven {
		d.errorf(database+".outbox", "must list a table if messages.prefix is empty: otherwise there is nothing to publish")
	}
}

// routing checks the options that tables and logical messages have in common.
func (d routingRules) routing(path string, c *Config, r *Routing, table bool) {
	d.debezium(path, c, r)
	for role, name := range r.Columns {
		unused := name == "" && role != decode.RoleID && role != decode.RolePayload
		d.mustName(isIdentifier(name) || unused, name, path+".columns."+decode.Roles[role].Name, columnName)
	}
	for _, name := range slices.Sorted(maps.Keys(r.Headers)) {
		at := path + ".headers." + name
		if name == "" || name == c.Kafka.PositionHeader {
			d.errorf(at, "must have another name: it is empty, or that of kafka.position_header")
		}
		d.header(at, name)
		d.mustName(isIdentifier(r.Headers[name]), r.Headers[name], at, columnName)
	}
	d.must(table || !r.KeyIsBytes(), path+".bytea_key", "be left out for logical messages, which have no bytea columns")
	d.typeHeader(join(path, typeHeaderKey), r)
	d.topic(path, c, r, table)
	d.format(path, r, table)
	d.schema(path, c, r)
	d.policies(path, c, r, table)
	rabbitRules(d).fields(path, c, r, table)
	for _, chosen := range c.Sink.destinations() {
		chosen.rules(d.document).routing(path, c, r)
	}
}

func (d routingRules) topic(path string, c *Config, r *Routing, table bool) {
	columns := r.Columns.Decode()
	template, err := route.ParseTemplate(r.Topic, &columns)
	if err != nil {
		d.errorf(path+".topic", "%v", err)
	}
	d.must(table || !strings.Contains(r.Topic, "{table."), path+".topic", "have no {table.…} for logical messages")
	d.topicPattern(path+".topic", c, template.Pattern(), "give "+topicName)
	for i, pattern := range r.AllowedTopics {
		at := fmt.Sprintf("%s.allowed_topics[%d]", path, i)
		d.topicPattern(at, c, pattern, "be "+topicName+", with * for any text")
		d.patternSyntax(at, pattern)
	}
	d.must(strings.Contains(r.Topic, "{") || route.Allows(r.AllowedTopics, r.Topic), path+".topic", "be among allowed_topics")
	for key, own := range map[string]string{"checkpoint.topic": c.Checkpoint.Topic, "kafka.dead_letter_topic": c.Kafka.DeadLetterTopic} {
		if own != "" && (r.Topic == own || c.Sink.IsKafka() && route.Collides(r.Topic, own)) {
			d.errorf(key, "must not be a topic of events, as it is in %s", path)
		}
	}
}

func (d routingRules) policies(path string, c *Config, r *Routing, table bool) {
	lacks := c.lacksState()
	if r.OnPoison == DeadLetter && lacks != "" {
		d.errorf(path+".on_poison", "must be halt without %s", lacks)
	}
	if r.ParkKeys && lacks != "" {
		d.errorf(path+".park_keys", "must be false without %s", lacks)
	}
	for kind, policy := range r.OnPoisonKind {
		policy, _ = input.Choice(policy, Halt, DeadLetter, ClaimCheck)
		r.OnPoisonKind[kind] = policy
		at := path + ".on_poison_kind." + kind
		switch {
		case !slices.Contains(route.Kinds, route.Kind(kind)):
			d.errorf(at, "is no kind of poison: there are %s", route.Kinds)
		case policy == DeadLetter && lacks != "":
			d.errorf(at, "must not be dead_letter without %s", lacks)
		case policy == ClaimCheck && table && route.Kind(kind) == route.TooLarge:
		default:
			d.must(policy == Halt || policy == DeadLetter, at, "be halt or dead_letter, or claim_check for rows that are too_large")
		}
	}
}

// Decode returns the columns in the form that the decoder uses.
func (c Columns) Decode() decode.Columns {
	columns := decode.DefaultColumns()
	for role, name := range c {
		columns[role].Name = name
	}
	return columns
}
