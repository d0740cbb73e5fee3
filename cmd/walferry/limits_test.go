package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
)

func nested(open, end string, n int) string { return strings.Repeat(open, n) + strings.Repeat(end, n) }

func TestConfigurationsAboveTheLimits(t *testing.T) {
	var indented, aliases string
	for i := range 33 {
		indented += strings.Repeat(" ", i) + "a:\n"
		aliases += fmt.Sprintf("- &a%d [*a%d, *a%[2]d]\n", i+1, i)
	}
	for _, test := range [][2]string{
		{strings.Repeat("#", 1<<20+1), "too large: the limit is 1MiB"},
		{strings.Repeat("{\"a\":1}\n", 20_000), "too large: the limit is 100000 line breaks"},
		{"databases: " + nested("[", "]", 31), "must be a mapping"},
		{"databases: " + nested("[", "]", 32), ":1:43: too deep: the limit is 32 levels"},
		{nested("{a: ", "}", 32), "unknown key"},
		{nested("{a: ", "}", 33), "too deep"},
		{strings.Repeat("- ", 33) + "a", "too deep"},
		{indented, ":33:34: too deep"},
		{strings.Repeat("a: 1\n", 1001), "1000 keys"},
		{strings.Repeat("? a\n", 1001), "1000 keys"},
		{strings.Repeat("a", 513) + ": 1", "too long"},
		{"databases:\n- &a0 x\n" + aliases, ":17:15: too large with its aliases written out"},
	} {
		walferry(t, "config", "validate", "-c", write(t, test[0])).exits(exitConfig, test[1])
	}
	for _, test := range [][2]string{
		{strings.Repeat("#", 1<<20+1), "too large: the limit is 1MiB"},
		{nested(`{"config":`, "}", 33), "too deep"},
	} {
		walferry(t, "config", "from-debezium", write(t, test[0]), "-c", "-").exits(exitConfig, test[1])
		walferry(t, "config", "from-debezium", write(t, "{}"), "--worker", write(t, test[0]), "-c", "-").exits(exitConfig, test[1])
	}
}

const fileSinkConfig = "sink: {file: '-'}\ndatabases:\n- name: shop\n  dsn: host=db\n  slot: s\n  publication: p\n  messages: {prefix: p}\n  outbox:\n"

func TestThousandsOfTablesAreWithinTheLimits(t *testing.T) {
	text := []byte(fileSinkConfig)
	for i := range 5000 {
		text = fmt.Appendf(text, "  - table: tenant_%d.outbox\n    topic: \"tenant-%[1]d.{aggregatetype}\"\n    headers: {type: type}\n", i)
	}
	walferry(t, "config", "validate", "-c", write(t, string(text))).exits(0)
}

// The > of Windows PowerShell writes UTF-16.
func TestASampleMayHaveAByteOrderMark(t *testing.T) {
	path := write(t, fileSinkConfig+"  - {table: outbox}\n")
	const sample = `{"id":"1","aggregatetype":"a","aggregateid":"Zoë","type":"T","payload":{}}`
	for _, form := range []encoding.Encoding{unicode.UTF8, unicode.UTF8BOM, unicode.UTF16(unicode.LittleEndian, unicode.UseBOM)} {
		saved, err := form.NewEncoder().String(sample)
		if err != nil {
			t.Fatal(err)
		}
		for _, source := range []string{"--table=outbox", "--prefix=p"} {
			walferry(t, "route", "-c", path, source, "--sample", write(t, saved)).exits(0).says("Zoë")
		}
	}
}

func TestJSONThatIsTooDeepIsCalledSo(t *testing.T) {
	path := write(t, fileSinkConfig+"  - {table: outbox, format: envelope, content_type: application/json, columns: {headers: meta}}\n")
	deep := nested("[", "]", 10_001)
	for _, test := range [][2]string{
		{"--prefix=p", `"payload":` + deep},
		{"--table=outbox", `"payload":` + deep},
		{"--table=outbox", `"meta":null,"payload":"` + deep + `"`},
		{"--table=outbox", `"payload":{},"meta":"{\"a\":` + deep + `}"`},
	} {
		sample := write(t, `{"id":"1","aggregatetype":"a","aggregateid":"k","type":"T",`+test[1]+"}")
		walferry(t, "route", "-c", path, test[0], "--sample", sample).exits(1, "is too deep: the limit for JSON is 10000 levels")
	}
}

func TestTheSizeOfASample(t *testing.T) {
	path := write(t, fileSinkConfig+"  - {table: outbox}\n")
	sample := write(t, `{"id":"1","aggregatetype":"a","aggregateid":"k","type":"T","payload":"`+strings.Repeat("x", 3<<20)+`"}`)
	walferry(t, "route", "-c", path, "--sample", sample).exits(1, "poison of the kind too_large")
	if err := os.Truncate(sample, 64<<20+1); err != nil {
		t.Fatal(err)
	}
	walferry(t, "route", "-c", path, "--sample", sample).exits(exitUsage, "too large: the limit is 64MiB")
}
