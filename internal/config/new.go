package config

import (
	"reflect"
	"slices"
	"strings"

	"github.com/goccy/go-yaml"

	"github.com/walferry/walferry"
	"github.com/walferry/walferry/decode"
)

// New returns the example configuration with values substituted, without validating them. The map keys are YAML paths, such as databases[0].slot.
func New(values map[string]string) (string, error) {
	d := &document{nodes: map[string]node{}, failed: map[string]bool{}, env: func(string) (string, bool) { return "", false }}
	d.bind(d.parse([]byte(walferry.ExampleConfig)), "", reflect.ValueOf(new(Config)).Elem(), "")
	lines := strings.Split(walferry.ExampleConfig, "\n")
	for path, value := range values {
		text, err := yaml.Marshal(value)
		if err != nil {
			return "", err
		}
		at := d.nodes[path]
		lines[at.line-1] = lines[at.line-1][:at.column-1] + strings.TrimSpace(string(text))
	}
	return strings.Join(lines, "\n"), nil
}

// ColumnKey returns the YAML path of a column setting of the first outbox table. role is a name from [decode.Roles], such as "payload".
func ColumnKey(role string) string { return "databases[0].outbox[0].columns." + role }

// ForTable guesses the settings for an outbox table with the given columns, as values for [New]. It recognises the column names of Debezium and
// common libraries. A required column without a match is set to "", for the user to fill in. unused lists the unmatched columns of the table.
func ForTable(columns []string) (values map[string]string, unused []string) {
	topics := []string{"topic", "destination", "channel"} // columns with these names hold a complete topic name, not a part of one
	known := [...][]string{                               // common column names, in lower case without underscores; the first match wins
		decode.RoleID:            {"id", "eventid", "messageid", "uuid"},
		decode.RoleAggregateType: append([]string{"aggregatetype", "entitytype", "aggregate", "entity", "streamname"}, topics...),
		decode.RoleAggregateID:   {"aggregateid", "entityid", "partitionkey", "messagekey", "eventkey", "recordkey", "key", "streamid"},
		decode.RoleType:          {"type", "eventtype", "messagetype", "recordtype", "eventname", "name"},
		decode.RolePayload:       {"payload", "eventdata", "eventpayload", "data", "body", "message", "content", "event", "value"},
	}
	unused = slices.Clone(columns)
	take := func(names []string) (column, name string) {
		for _, name := range names {
			if i := slices.IndexFunc(unused, func(c string) bool { return strings.ToLower(strings.ReplaceAll(c, "_", "")) == name }); i >= 0 {
				column = unused[i]
				unused = slices.Delete(unused, i, i+1)
				return column, name
			}
		}
		return "", ""
	}
	values = map[string]string{}
	for role, names := range known {
		column, name := take(names)
		if column != "" || role != decode.RoleType { // the event type column is optional
			values[ColumnKey(decode.Roles[role].Name)] = column
		}
		if slices.Contains(topics, name) {
			values["databases[0].outbox[0].topic"] = aggregateType
		}
	}
	return values, unused
}
