// Package debezium builds the records that Debezium's outbox event router and its converters write, byte for byte. docs/guides/debezium.md lists the
// differences that are kept on purpose.
//
// Like Kafka Connect, it works in two stages. A column (column.go) or a JSON text (expand.go) becomes a value with a schema. Then a
// converter writes both as bytes (write.go).
package debezium

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
)

// The presets of converters.
const (
	String     = "string"      // StringConverter
	JSON       = "json"        // JsonConverter with schemas.enable=false
	JSONSchema = "json_schema" // JsonConverter with schemas.enable=true
	Binary     = "binary"      // ByteArrayConverter, BinaryDataConverter
	Simple     = "simple"      // SimpleHeaderConverter
)

// Owner is the part of Debezium that reads an option.
type Owner int

// The owners of options.
const (
	Runtime   Owner = iota // Kafka Connect or Debezium Server
	Connector              // PostgresConnector
	Router                 // EventRouter
	Decoder                // DecodeLogicalDecodingMessageContent
)

// Option describes a key of the configuration block debezium.
type Option struct {
	Owner   Owner
	Name    string
	Former  string // the name in earlier versions of Debezium; Name wins if both are set
	Default string
	Values  string // the allowed values with | between them, or "" if any text is allowed
}

// The names of the options that other packages treat specially.
const (
	TopicRegex       = "route.topic.regex"
	TopicReplacement = "route.topic.replacement"
)

const (
	placementOption = "table.fields.additional.placement"
	anyValue        = "(?<routedByValue>.*)"
	trueOrFalse     = "true|false"
)

// Known lists all options.
func Known() []Option {
	return []Option{
		{Runtime, "runtime", "", "connect", "connect|server"},
		{Runtime, "key.converter", "", JSONSchema, "string|json|json_schema|binary"},
		{Runtime, "value.converter", "", JSONSchema, "string|json|json_schema|binary"},
		{Runtime, "header.converter", "", "", "simple|string|json|json_schema"},
		{Connector, "topic.prefix", "database.server.name", "", ""},
		{Connector, "extended.headers.enabled", "", "true", trueOrFalse},
		{Connector, "decimal.handling.mode", "", "precise", "precise|double|string"},
		{Connector, "binary.handling.mode", "", "bytes", "bytes|base64|hex"},
		{Router, "table.field.event.id", "", "id", ""},
		{Router, "table.field.event.key", "table.field.event.payload.id", "aggregateid", ""},
		{Router, "table.field.event.type", "", "type", ""},
		{Router, "table.field.event.payload", "", "payload", ""},
		{Router, "table.field.event.timestamp", "", "", ""},
		{Router, "table.field.event.schema.version", "", "", ""},
		{Router, placementOption, "", "", ""},
		{Router, "table.field.additional.missing", "", "", "error|ignore"},
		{Router, "table.fields.additional.error.on.missing", "", "true", trueOrFalse},
		{Router, "table.expand.json.payload", "debezium.expand.json.payload", "false", trueOrFalse},
		{Router, "table.json.payload.null.behavior", "", "ignore", "ignore|optional_bytes"},
		{Router, "table.op.invalid.behavior", "debezium.op.invalid.behavior", "warn", "warn|error|fatal"},
		{Router, "route.by.field", "", "aggregatetype", ""},
		{Router, TopicRegex, "", anyValue, ""},
		{Router, TopicReplacement, "", "outbox.event.${routedByValue}", ""},
		{Router, "route.tombstone.on.empty.payload", "", "false", trueOrFalse},
		{Decoder, "fields.null.include", "", "false", trueOrFalse},
	}
}

// Allows reports whether the option may have that value. As in Debezium, case does not matter.
func (o Option) Allows(value string) bool {
	return o.Values == "" || slices.Contains(strings.Split(o.Values, "|"), strings.ToLower(value))
}

// Options is a checked configuration block.
type Options struct {
	Roles  map[string]string         // names of columns, by the name of their role in decode.Roles
	Topic  string                    // for route.ParseTemplate
	Rename func(topic string) string // for route.Source; nil if Topic is enough
	Expand bool                      // payloads are parsed as JSON

	key, value, header string // presets of converters
	decimals, binaries string // the connector's handling modes
	prefix, version    string // topic.prefix, and the column with the version of the envelope's schema
	headers, envelope  []placement

	server, contextHeaders, ignoreMissing, tombstones, payloadNulls, messageNulls bool
}

// placement is an additional column, and its name in the record.
type placement struct{ column, alias string }

// Parse checks a configuration block, and ignores keys that are not Known. It reports each mistake to fail, as a text that continues a
// sentence after the key.
func Parse(block map[string]string, fail func(key, problem string)) *Options {
	all := maps.Clone(block)
	for _, o := range Known() {
		value := strings.TrimSpace(cmp.Or(block[o.Name], block[o.Former], o.Default))
		if value != "" && !o.Allows(value) {
			fail(o.Name, "must be one of "+strings.ReplaceAll(o.Values, "|", ", "))
		}
		all[o.Name] = value
		if o.Values != "" {
			all[o.Name] = strings.ToLower(value)
		}
	}
	on := func(name string) bool { return all[name] == "true" }
	missing := all["table.field.additional.missing"]
	o := &Options{
		Roles: map[string]string{
			"id": all["table.field.event.id"], "aggregatetype": all["route.by.field"], "aggregateid": all["table.field.event.key"],
			"type": all["table.field.event.type"], "payload": all["table.field.event.payload"],
			"timestamp": all["table.field.event.timestamp"], "partition": "",
		},
		key: all["key.converter"], value: all["value.converter"], header: cmp.Or(all["header.converter"], Simple),
		decimals: all["decimal.handling.mode"], binaries: all["binary.handling.mode"],
		prefix: all["topic.prefix"], version: all["table.field.event.schema.version"],
		server: all["runtime"] == "server", contextHeaders: on("extended.headers.enabled"),
		ignoreMissing: missing == "ignore" || missing == "" && !on("table.fields.additional.error.on.missing"),
		Expand:        on("table.expand.json.payload"), tombstones: on("route.tombstone.on.empty.payload"),
		payloadNulls: all["table.json.payload.null.behavior"] != "ignore", messageNulls: on("fields.null.include"),
	}
	o.place(all[placementOption], fail)
	o.route(all[TopicRegex], all[TopicReplacement], fail)
	if o.server { // Debezium Server gives neither a time nor a partition to its producer
		o.Roles["timestamp"], o.Roles["partition"], o.header = "", "", cmp.Or(all["header.converter"], JSONSchema)
	}
	if o.prefix == "" && (o.contextHeaders || o.value == JSONSchema && len(o.envelope) > 0) {
		fail("topic.prefix", "is required: Debezium writes it into a header (extended.headers.enabled), and into the schema of an envelope")
	}
	if o.value == Binary && (o.Expand || len(o.envelope) > 0) {
		fail("value.converter", "must not be binary if the payload is expanded or has an envelope")
	}
	return o
}

func (o *Options) place(list string, fail func(key, problem string)) {
	taken := map[string]bool{payloadField: true}
	for entry := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' }) {
		column, rest, _ := strings.Cut(strings.TrimSpace(entry), ":")
		where, alias, _ := strings.Cut(rest, ":")
		p := placement{column, cmp.Or(alias, column)}
		switch where = strings.ToLower(where); {
		case column == "" || strings.Contains(alias, ":"):
			fail(placementOption, "must have entries of the form column:place or column:place:name")
		case where == "header":
			o.headers = append(o.headers, p)
		case where == "partition":
			o.Roles[where] = column
		case where != "envelope":
			fail(placementOption, "must place each column in header, envelope or partition")
		case taken[p.alias]:
			fail(placementOption, "must not give two fields of the envelope the same name")
		default:
			o.envelope, taken[p.alias] = append(o.envelope, p), true
		}
	}
}

// Headers returns the names of the headers that come from additional columns.
func (o *Options) Headers() (names []string) {
	for _, p := range o.headers {
		names = append(names, p.alias)
	}
	return names
}

// need adds the additional columns to columns.
func (o *Options) need(columns *decode.Columns) {
	(*columns)[decode.Role("partition")].Optional = o.ignoreMissing
	for _, p := range slices.Concat(o.headers, o.envelope) {
		if !o.ignoreMissing {
			columns.Need(p.column)
		} else if columns.Index(p.column) < 0 {
			*columns = append(*columns, decode.Column{Name: p.column, Optional: true})
		}
	}
	if o.version != "" && len(o.envelope) > 0 {
		columns.Need(o.version)
	}
}
