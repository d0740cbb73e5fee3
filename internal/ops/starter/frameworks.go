package starter

import (
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/ops/shape"
)

// framework is what the names of columns alone do not say about the outbox of a library. docs/guides/tables.md names the same ones.
type framework struct {
	columns        string // simplified names that identify it
	topic, headers string // its names for these columns
	prefix         string // of the table's name, before that of the topic
	oddTypes       bool   // its types may have characters that the name of a topic must not have
	note           string
}

// frameworkOf returns the framework that has created a table, or the zero value.
func frameworkOf(columns shape.Columns) framework {
	for _, f := range []framework{
		{
			columns: "listenerid serializedevent", oddTypes: true,
			note: "this is the table of Spring Modulith, which writes a row for each listener: an event with two listeners is published twice, with two ids",
		},
		{
			columns: "messagetype body destinationaddress", oddTypes: true,
			note: "this is the table of MassTransit: the value is its envelope, and messages for all destinations go to the same topic",
		},
		{
			columns: "name content statusname", topic: "name",
			note: `this is the table of CAP: the value is its wrapper, {"Headers":…,"Value":…}, which CAP's own consumers do not expect in Kafka`,
		},
		{
			columns: "offset uuid payload metadata", headers: "metadata", prefix: "watermill_",
			note: "this is a table of Watermill. If its forwarder writes the rows, the value is the forwarder's envelope, with the payload in base64",
		},
		{
			columns: "destination headers payload published",
			note:    "this is the table of Eventuate Tram: key and type are members of headers, so they become headers. The value is the payload, without Eventuate's wrapper",
		},
	} {
		if !slices.ContainsFunc(strings.Fields(f.columns), func(name string) bool { return len(columns.Named(name)) == 0 }) {
			return f
		}
	}
	return framework{}
}
