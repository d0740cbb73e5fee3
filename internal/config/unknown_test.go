package config

import (
	"strings"
	"testing"
)

func TestAMisplacedKeyGetsItsPlace(t *testing.T) {
	const (
		entries = "databases:\n- {name: a, dsn: host=localhost, slot: a, publication: a}\n" +
			"- name: b\n  dsn: host=localhost\n  slot: b\n  publication: b\n  outbox:\n  - table: t\n"
		kafka = "kafka:\n  brokers: h:1\n"
		nats  = "sink:\n  nats:\n    url: nats://localhost\n"
	)
	for _, c := range []struct{ rest, want string }{
		{"    keep: 7d\n" + kafka, "outbox[0]: its place is databases[1].keep\n"},
		{"  on_poison: halt\n" + kafka, ": its place is databases[1].outbox[0].on_poison\n"},
		{"    payload: body\n" + kafka, ": its place is databases[1].outbox[0].columns.payload\n"},
		{"    partitions: 6\n" + kafka, ": its place is kafka.topics.partitions\n"},
		{"    partitions: 6\n  kafka: {brokers: 'h:2'}\n" + kafka, ": its place is databases[1].kafka.topics.partitions\n"},
		{kafka + "  partitions: 6\n", "in kafka: its place is kafka.topics.partitions\n"},
		{kafka + "  topics.partitions: 6\n", "kafka.topics.partitions, where each dot stands for a level of indentation\n"},
		{kafka + "  ca_file: x\n  tls: {enabled: true}\n", ": its place is kafka.tls.ca_file\n"},
		{kafka + "  password: hunter2\n", ": its place is kafka.sasl.password or kafka.schema_registry.password\n"},
		{kafka + "keep: 7d\n", ": its place is databases[0].keep\n"},
		{"tls: {}\n" + kafka, ": its place is kafka.tls\n"},
		{"tls: {}\n" + nats, ": its place is sink.nats.tls\n"},
		{"sink:\n  webhook: {url: 'https://h'}\n  batch: 2\n", ": its place is sink.webhook.batch\n"},
		{"    topics: x\n" + kafka, `: did you mean "topic"? Otherwise its place is `},
		{kafka + "  ssl: true\n", `: did you mean "tls"? `},
		{"    name: x\n" + kafka, "databases[1].name, which is set already; valid keys: table,"},
		{"  url: x\n" + kafka, "in databases[1]: valid keys: name, dsn,"},
	} {
		if got := errorsOf(t, entries+c.rest) + "\n"; !strings.Contains(got, c.want) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %s, want %s", c.rest, got, c.want)
		}
	}
}
