package config

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
)

const beforeTables = "kafka: {brokers: ['h:1']}\ndatabases:\n- name: a\n  dsn: host=localhost\n  slot: s\n  publication: p\n  outbox:\n"

func TestAnchorsMeanWhatTheyName(t *testing.T) {
	for short, long := range map[string]string{
		beforeTables + "  - table: a\n    debezium: &d\n      topic.prefix: p\n  - table: b\n    debezium: *d\n"://
		beforeTables + "  - {table: a, debezium: {topic.prefix: p}}\n  - {table: b, debezium: {topic.prefix: p}}\n",
		beforeTables + "  - &a\n    table: a\n    topic: &t t\n    headers: &h {x: y}\n  - table: b\n    <<: *a\n    headers: {<<: *h, z: *t}\n"://
		beforeTables + "  - {table: a, topic: t, headers: {x: y}}\n  - {table: b, topic: t, headers: {x: y, z: t}}\n",
		"x-1: &one {topic: one}\nx-2: &two {topic: two, park_keys: true}\n" + beforeTables + "  - <<: [*one, *two]\n    table: a\n"://
		beforeTables + "  - {table: a, topic: one, park_keys: true}\n",
		"x-m: &m {prefix: p}\nx-n: &n {<<: *m, topic: t}\n" + beforeTables + "  messages: *n\n"://
		beforeTables + "  messages: {prefix: p, topic: t}\n",
	} {
		if got, want := parse(t, short), parse(t, long); !reflect.DeepEqual(got, want) {
			t.Errorf("%s\ngot  %+v\nwant %+v", short, got.Databases, want.Databases)
		}
	}
}

func TestAliasesThatAreRefused(t *testing.T) {
	merges := "x-0: &a0 {a: b}\n"
	for i := range 60 {
		merges += fmt.Sprintf("x-%d: &a%[1]d {<<: [*a%d, *a%[2]d]}\n", i+1, i)
	}
	for text, want := range map[string]string{
		merges: "too large with its aliases written out",
		"x-a: &a " + strings.Repeat("a", 600_000) + "\nx-b: *a\n": "w.yaml:2:6: too large with its aliases written out",
		"x-a: &a [*a]\n":                   "no anchor above has its name",
		"x-a: *b\nx-b: &b c\n":             "no anchor above has its name",
		"log: {x-level: debug}\n":          `unknown key "x-level" in log`,
		"x-l: &l {level: loud}\nlog: *l\n": `w.yaml:1:17: log.level must be one of`,
	} {
		if got := errorsOf(t, text); !strings.Contains(got, want) {
			t.Errorf("%.100s: got %s, want %s", text, got, want)
		}
	}
}

func TestATextThatYAMLMisreadsNeedsQuotes(t *testing.T) {
	for _, line := range []string{
		"table: *.outbox", "table: *", "table: a\n    topic: {aggregatetype}.events", "table: a\n    topic: {aggregatetype}", "table: a\n    topic: {a}.{b}",
		"table: a\n    allowed_topics: [*.events]", "table: a\n  password: @hunter2", "table: a\n  password: !hunter2", "table: a\n  password: *hunter2",
		"table: a\n  password: &hunter2", "table: a\n  password: {hunter2", "table: a\n  password: |hunter2",
	} {
		if got := errorsOf(t, beforeTables+"  - "+line+"\n"); !strings.Contains(got, "quotes") || strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %s", line, got)
		}
	}
}

func TestSpellingsWithOneMeaning(t *testing.T) {
	text := func(values ...any) string {
		return fmt.Sprintf("databases: [{name: a, dsn: host=localhost, slot: s, publication: p, retain: {max_age: %s, max_bytes: %s},\n"+
			"  outbox: [{table: a, park_keys: %s, on_poison_kind: {too_large: %s}}]}]\n"+
			"kafka: {brokers: ['h:1'], compression: %s, sasl: {mechanism: %s, username: u, password: p}}\ndelivery: %s\nlog: {level: %s}\n", values...)
	}
	got := parse(t, text("7d", "1.5Gi", "On", "Claim-Check", "LZ4", "scram_sha_256", "EXACTLY_ONCE", "INFO"))
	want := parse(t, text("168h", "1536MiB", "true", "claim_check", "lz4", "SCRAM-SHA-256", "exactly_once", "info"))
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}
