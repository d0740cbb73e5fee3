package config

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

// isShared reports whether a YAML path is another name for a key of kafka.
func isShared(path string) bool {
	parts := strings.Split(path, ".")
	return parts[0] == "sink" && slices.Contains(sharedKeys, parts[1])
}

func TestSinkHasTheKeysOfEveryDestination(t *testing.T) {
	hermetic(t)
	const keys = "  max_record: 2KiB\n  max_buffered: 1MiB\n  position_header: ''\n  schema_registry: {url: 'http://127.0.0.1:1'}\n"
	under := func(keys string) string { return strings.Replace(minimum, "kafka:\n", "kafka:\n"+keys, 1) }
	if got, want := parse(t, minimum+"sink:\n"+keys), parse(t, under(keys)); !reflect.DeepEqual(got, want) || got.Kafka.MaxRecord != 2<<10 {
		t.Errorf("got  %#v\nwant %#v", got, want)
	}
	for text, want := range map[string]string{
		"sink: {max_record: 1B}":                  `sink.max_record must be from 1KiB to 64MiB, not "1B"`,
		"sink: {schema_registry: {url: ftp://a}}": "sink.schema_registry.url must",
		"sink: {max_buffered: 8MiB}":              "sink.max_buffered must not be set together with kafka.max_buffered",
	} {
		if got := errorsOf(t, under("  max_buffered: 8MiB\n")+text); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}
