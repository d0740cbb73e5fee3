// Package confignew writes a first configuration file: `walferry config new`. The file has only what a start needs, and what differs from the defaults.
// Comments show the usual first edits.
package confignew

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/quote"
)

// File is what varies in a new configuration. Its texts may refer to environment variables.
type File struct {
	Name, DSN, Brokers, Table, Topic string
	Polls                            bool                   // source: poll
	Progress                         config.ProgressOptions // what the user has said of it; Fit adds the rest

	database                string // in Postgres
	named                   bool   // the user has chosen Name
	slot, publication       string
	sink, url               string    // "" for Kafka; the url of a file is its path
	secret                  string    // signs requests
	continued               *deployed // nil for a new deployment
	columns                 config.Columns
	typeColumn              string // "" if the table has none
	orderColumn, timeColumn string
	nullKeys, byteaKey      bool
	fitted                  bool   // the columns are those of a table that the application has created
	external                bool   // the application has created the table
	unreachable             bool   // ChooseNames could not inspect the database
	fromEnvironment         bool   // it stands for WALFERRY_DSN and WALFERRY_BROKERS, whose meaning an upgrade must not change
	noRetention             bool   // the server cannot keep WAL for replays
	noAudit                 string // why the table cannot be audited
}

// New returns the File for the table that `walferry init` creates. An empty argument selects an example.
func New(dsn, brokers, table, topic string) *File {
	f := &File{
		Name: "shop", DSN: cmp.Or(dsn, "postgres://walferry@127.0.0.1:5432/shop"), Brokers: cmp.Or(brokers, "127.0.0.1:9092"),
		Table: cmp.Or(table, "public.outbox"), Topic: topic,
	}
	f.slot = slotOf(f.Name)
	f.publication = "walferry"
	for role, c := range decode.DefaultColumns() {
		f.columns[role] = c.Name
	}
	f.typeColumn = f.columns[decode.RoleType]
	return f
}

const byAggregateType = "outbox.event.{aggregatetype}"

// YAML returns the text of the file, without validating it.
func (f *File) YAML() string {
	var b strings.Builder
	line := func(indent int, key, value string) {
		if value != "" {
			fmt.Fprintf(&b, "%*s%s: %s\n", indent, "", key, scalar(value))
		}
	}
	b.WriteString("# walferry.example.yaml has every key, with its default and what it does.\ndatabases:\n")
	line(2, "- name", f.Name)
	line(4, "dsn", f.DSN)
	b.WriteString(f.sourceYAML() + f.auditYAML() + f.keepOffer() + "    outbox:\n")
	line(6, "- table", f.Table)
	if f.external {
		b.WriteString("        external: true # your migrations own the table: walferry does not create it, or add an index\n")
	}
	heading := "        columns:\n"
	for role, standard := range decode.DefaultColumns() {
		if name := f.columns[role]; name != standard.Name {
			fmt.Fprintf(&b, "%s          %s: %s\n", heading, decode.Roles[role].Name, scalar(literal(name)))
			heading = ""
		}
	}
	line(8, "topic", cmp.Or(f.Topic, byAggregateType))
	b.WriteString(f.headersYAML())
	if f.nullKeys {
		b.WriteString("        allow_null_key: true # records without a key have no order\n")
	}
	if f.byteaKey {
		b.WriteString("        bytea_key: bytes # the default is hex, the text that Postgres prints\n")
	}
	if f.Polls || f.fitted {
		line(8, "order_column", literal(f.orderColumn))
	} else {
		line(8, "order_column", config.OwnOrder) // unlike commit times, it outlasts updates and rewrites
	}
	line(8, "time_column", f.timeColumn)
	b.WriteString(f.progressYAML() + f.poisonOffer())
	if !f.Polls && !f.stateless() && !f.noRetention {
		b.WriteString("    retain: # WAL that Postgres keeps for `walferry replay`\n      max_bytes: 1GiB\n      max_age: 24h\n")
	}
	switch f.sink {
	case "":
		b.WriteString("kafka:\n")
		line(2, "brokers", f.Brokers)
		if !f.fromEnvironment {
			b.WriteString("  compression: none # lz4 can save two thirds of the disk, but some clients need a codec for it: docs/reference/readers.md\n")
		}
	case "file":
		b.WriteString("sink:\n")
		line(2, "file", f.url)
		if !f.stateless() {
			b.WriteString("state:\n  store: postgres # checkpoints and dead letters\n")
		}
	case "sns":
		b.WriteString("sink:\n  sns:\n")
		line(4, "arn", f.url)
	default:
		b.WriteString("sink:\n  " + f.sink + ":\n")
		line(4, "url", f.url)
		line(4, "secret", f.secret)
	}
	b.WriteString(brokerOffers[f.sink])
	b.WriteString("admin:\n  listen: 127.0.0.1:9400 # status page, metrics and health\n")
	return b.String()
}

func (f *File) headersYAML() string {
	const why = " # for Spring Cloud Stream, which replaces the header id\n"
	var headers string
	offer := "eventId: " + scalar(literal(f.columns[decode.RoleID]))
	if f.typeColumn == "" {
		offer = "        # headers: {" + offer + "}"
	} else {
		headers = "        headers:\n          eventType: " + scalar(f.typeColumn) + "\n"
		offer = "          # " + offer
	}
	if f.sink != "" {
		return headers
	}
	return headers + offer + why
}

func (f *File) sourceYAML() string {
	if f.Polls {
		return "    source: poll\n"
	}
	source := "    slot: " + f.slot + "\n    publication: " + scalar(literal(f.publication)) + "\n"
	if f.fromEnvironment {
		source += "    catch_up: auto\n"
	}
	return source
}

func (f *File) auditYAML() string {
	switch {
	case f.fromEnvironment, f.stateless(), f.Progress.By == config.ByDelete:
		return ""
	case f.noAudit != "":
		return "    audit: false # " + literal(quote.Text(f.noAudit)) + "\n"
	}
	return "    audit: true # check that each row of the outbox was sent\n"
}

// literal keeps a name from being read as a reference to an environment variable.
func literal(name string) string { return strings.ReplaceAll(name, "${", "$${") }

var (
	plain   = regexp.MustCompile(`^([A-Za-z]|\d+\.\d+\.)([\w./:@?=&,{}-]*[\w/}])?$`)
	keyword = regexp.MustCompile(`(?i)^(null|true|false|yes|no|on|off|y|n)$`)
)

// scalar returns text as a YAML value in a block mapping. A JSON string is one.
func scalar(text string) string {
	if plain.MatchString(text) && !keyword.MatchString(text) {
		return text
	}
	var b strings.Builder
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(text) // encoding a string cannot fail
	return strings.TrimSuffix(b.String(), "\n")
}
