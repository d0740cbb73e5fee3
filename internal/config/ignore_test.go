package config

import (
	"strings"
	"testing"
)

func ignoring(topics, tables string) string {
	return "kafka: {brokers: ['h:1']}\ndatabases: [{name: a, dsn: host=localhost, slot: s, publication: p, ignore: {topics: [" + topics + "]}, outbox: [" + tables + "]}]\n"
}

func TestIgnoredTopicsThatAreRefused(t *testing.T) {
	const (
		noMatch    = "must match the whole name of a topic, such as "
		everything = "must leave a topic to publish"
	)
	for _, test := range []struct{ topics, tables, want string }{
		{"order", "{table: t}", noMatch + "outbox.event.*"},
		{"'events.*'", "{table: t}", noMatch},
		{"'*.v2'", "{table: t, topic: '{aggregatetype}.v1'}", noMatch},
		{"'outbox.event.>'", "{table: t}", "with * for any text"},
		{"''", "{table: t}", "ignore.topics[0] must"},
		{"'*'", "{table: t}", everything},
		{"'outbox.*'", "{table: t}", everything},
		{"a, b", "{table: t, topic: a}, {table: u, topic: b}", everything},
		{"outbox.event.order", "{table: t, allowed_topics: [outbox.event.order]}", everything},
	} {
		if got := errorsOf(t, ignoring(test.topics, test.tables)); !strings.Contains(got, test.want) {
			t.Errorf("%s with %s: got %q, want %q", test.topics, test.tables, got, test.want)
		}
	}
}

func TestTopicsThatMayBePublished(t *testing.T) {
	c := parse(t, ignoring("'*.audit', outbox.event.order, b", "{table: t}, {table: u, topic: b}"))
	for topic, want := range map[string]bool{
		"outbox.event.invoice": true, "outbox.event.orders": true,
		"outbox.event.order": false, "outbox.event.x.audit": false, "b": false, "other": false,
	} {
		if got := MayPublish(c, topic); got != want {
			t.Errorf("%s: got %t, want %t", topic, got, want)
		}
	}
}
