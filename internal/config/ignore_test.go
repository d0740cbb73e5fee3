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
		{"'*'", "{table: t, allowed_topics: [outbox.event.order]}, {table: u}", "set allowed_topics for"},
		{"'*'", "{table: t, allowed_topics: [order]}", "must match the whole name"},
		{"'*', '*.order'", "{table: t, allowed_topics: [outbox.event.order]}", everything},
		{"'**'", "{table: t, allowed_topics: [outbox.event.order]}", everything},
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

func TestPatternInAnotherSyntaxIsReportedWithEveryDestination(t *testing.T) {
	for _, destination := range []string{
		"kafka: {brokers: ['h:1']}",
		"sink: {file: '-'}",
		"sink: {nats: {url: 'nats://localhost'}}",
		"sink: {rabbitmq: {url: 'amqp://localhost'}}",
		"sink: {webhook: {url: 'https://localhost', secret: whsec_MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5}}",
		"sink: {sqs: {url: 'https://sqs.eu-west-1.amazonaws.com/123456789012/q.fifo'}}",
	} {
		for end, want := range map[string]bool{"*": false, ">": true, "#": true, "+": true, "(a|b)": true, "a,outbox.event.b": true, "a b": true} {
			_, entry, _ := strings.Cut(ignoring("'outbox.event.hr."+end+"'", "{table: t}"), "\n")
			var said string
			if c, err := Parse("test.yaml", []byte(destination+"\n"+entry), nil); err != nil {
				said = err.Error()
			} else {
				said = strings.Join(c.Warnings(), "\n")
			}
			if got := strings.Contains(said, "ignore.topics[0]"); got != want {
				t.Errorf("%s with %s: got %q, want a report: %t", end, destination, said, want)
			}
		}
	}
}

func TestEditsThatLiftARule(t *testing.T) {
	const (
		plain  = "{table: t}"
		orders = "{table: t, allowed_topics: ['*.order']}"
		both   = "{table: t, allowed_topics: ['*.order', '*.bill']}"
		tenant = "{table: 't_*.outbox'}, {table: t_1.outbox, topic: 'one.{aggregatetype}'}"
		regex  = "{table: t, debezium: {topic.prefix: a, route.topic.regex: '(.*)s', route.topic.replacement: "
	)
	for name, test := range map[string]struct {
		before, after string
		want          bool
	}{
		"no edit":                   {ignoring("'*.bill'", tenant), ignoring("'*.bill'", tenant), false},
		"removed":                   {ignoring("'*.bill'", plain), ignoring("", plain), true},
		"widened":                   {ignoring("'*.bill'", plain), ignoring("'*.bil*'", plain), false},
		"narrowed":                  {ignoring("'*.bil*'", plain), ignoring("'*.bill'", plain), true},
		"table added":               {ignoring("'*.bill'", plain), ignoring("'*.bill'", plain+", {table: u, topic: u}"), false},
		"table renamed":             {ignoring("'*.bill'", plain), ignoring("'*.bill'", "{table: u}"), false},
		"table renamed and removed": {ignoring("'*.bill'", plain), ignoring("", "{table: u}"), true},
		"table left to its pattern": {ignoring("'*.bill'", tenant), ignoring("'*.bill'", "{table: 't_*.outbox'}"), true},
		"another topic":             {ignoring("'*.bill'", plain), ignoring("'*.bill'", "{table: t, topic: 'a.{type}'}"), true},
		"another replacement":       {ignoring("a.bill", regex+"a.$1}}"), ignoring("a.bill", regex+"b.$1}}"), true},
		"more allowed":              {ignoring("'*'", orders), ignoring("'*'", both), true},
		"fewer allowed":             {ignoring("'*'", both), ignoring("'*'", orders), false},
		"replaced by *":             {ignoring("'*.bill'", plain), ignoring("'*'", orders), false},
		"allowed under *":           {ignoring("'*.bill'", plain), ignoring("'*'", both), true},
	} {
		before := &parse(t, test.before).Databases[0]
		after := &parse(t, test.after).Databases[0]
		rule := IgnoreRule{Pattern: before.Ignore.Topics[0], Sources: TopicNamings(before)}
		if got := rule.Lifted(after.Ignore.Topics, TopicNamings(after)) != nil; got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}

func TestEntriesThatPublishTwice(t *testing.T) {
	for second, want := range map[string]bool{
		"dsn: host=localhost, outbox: [{table: t}]":                                                                true,
		"dsn: host=localhost dbname=b, outbox: [{table: t}]":                                                       false,
		"dsn: host=localhost, outbox: [{table: u}]":                                                                false,
		"dsn: host=localhost, outbox: [{table: t, topic: b}]":                                                      false,
		"dsn: host=localhost, outbox: [{table: t}], kafka: {brokers: ['other:1']}":                                 false,
		"dsn: host=localhost, outbox: [{table: t, allowed_topics: [outbox.event.bill]}], ignore: {topics: ['*']}":  false,
		"dsn: host=localhost, outbox: [{table: t, allowed_topics: [outbox.event.order]}], ignore: {topics: ['*']}": true,
	} {
		c := parse(t, strings.TrimSuffix(ignoring("'*.bill'", "{table: t}"), "]\n")+", {name: b, slot: b, publication: p, "+second+"}]")
		if got := PublishedTwice(c)["b"]; (got != "") != want {
			t.Errorf("%s: got %q, want a warning: %t", second, got, want)
		}
	}
}
