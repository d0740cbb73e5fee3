// Package starter writes a first configuration file: `walferry config new`. The file has only what a start needs, and what differs from the defaults.
package starter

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

	sink, url               string // "" for Kafka
	secret                  string // signs requests
	columns                 config.Columns
	typeColumn              string // "" if the table has none
	orderColumn, timeColumn string
	nullKeys, byteaKey      bool
	fitted                  bool // the columns are those of a table that exists
	unaudited               bool
	noAudit                 string // why the table cannot be audited
}

// New returns the File for the table that `walferry init` creates. An empty argument selects an example.
func New(dsn, brokers, table, topic string) *File {
	f := &File{
		Name: "shop", DSN: cmp.Or(dsn, "postgres://walferry@127.0.0.1:5432/shop"), Brokers: cmp.Or(brokers, "127.0.0.1:9092"),
		Table: cmp.Or(table, "public.outbox"), Topic: topic,
	}
	for role, c := range decode.DefaultColumns() {
		f.columns[role] = c.Name
	}
	f.typeColumn = f.columns[decode.RoleType]
	return f
}

// NameAfter sets f.Name from the name of the Postgres database that db connects to.
func (f *File) NameAfter(db config.Database) {
	if conn, err := db.ConnConfig(); err == nil { // config.Parse reports an invalid DSN
		label := regexp.MustCompile(`[^a-z0-9_-]+`).ReplaceAllString(strings.ToLower(cmp.Or(conn.Database, conn.User, f.Name)), "-")
		f.Name = label[:min(len(label), 63)]
	}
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
	source, retain := "    slot: walferry\n    publication: walferry\n    catch_up: auto # read a backlog faster than the stream can\n",
		"    retain: # WAL that Postgres keeps for `walferry replay`\n      max_bytes: 1GiB\n      max_age: 24h\n"
	if f.Polls {
		source, retain = "    source: poll\n", ""
	}
	switch {
	case f.unaudited, f.Progress.By == config.ByDelete:
	case f.noAudit != "":
		source += "    audit: false # " + literal(quote.Text(f.noAudit)) + "\n"
	default:
		source += "    audit: true # check that each row of the outbox was sent\n"
	}
	b.WriteString(source + "    outbox:\n")
	line(6, "- table", f.Table)
	heading := "        columns:\n"
	for role, standard := range decode.DefaultColumns() {
		if name := f.columns[role]; name != standard.Name {
			fmt.Fprintf(&b, "%s          %s: %s\n", heading, decode.Roles[role].Name, scalar(literal(name)))
			heading = ""
		}
	}
	line(8, "topic", cmp.Or(f.Topic, byAggregateType))
	if f.typeColumn != "" {
		b.WriteString("        headers:\n")
		line(10, "eventType", f.typeColumn)
	}
	if f.nullKeys {
		b.WriteString("        allow_null_key: true # records without a key have no order\n")
	}
	if f.byteaKey {
		b.WriteString("        bytea_key: bytes # the default is hex, the text that Postgres prints\n")
	}
	if f.Polls || f.fitted {
		line(8, "order_column", literal(f.orderColumn))
	} else {
		line(8, "order_column", config.OwnOrder)
	}
	line(8, "time_column", f.timeColumn)
	b.WriteString(f.progressYAML() + retain)
	if f.sink == "" {
		b.WriteString("kafka:\n")
		line(2, "brokers", f.Brokers)
	} else {
		b.WriteString("sink:\n  " + f.sink + ":\n")
		line(4, "url", f.url)
		line(4, "secret", f.secret)
	}
	b.WriteString("admin:\n  listen: 127.0.0.1:9400 # status page, metrics and health\n")
	return b.String()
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
