package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestDocumentsAfterAnEmptyOneAreRead(t *testing.T) {
	const empty = "\n---\n# nothing\n---\n"
	if got, err := ParseYAML([]byte("a: [007, null]" + empty + "b: !x {c: d}")); fmt.Sprint(got) != "[map[a:[007 <nil>]] map[b:map[c:d]]]" {
		t.Errorf("got %v and %v", got, err)
	}
	if got := errorsOf(t, minimum+empty+"log: {}"); !strings.Contains(got, "only one YAML document") {
		t.Errorf("got %q", got)
	}
}

func FuzzParseYAML(f *testing.F) {
	f.Add("a: &a [1, {b: c}]\n---\n---\nd: {<<: {e: *a}}\nf: !g |\n  h\n")
	f.Fuzz(func(t *testing.T, text string) {
		if documents, err := ParseYAML([]byte(text)); err != nil && documents != nil {
			t.Errorf("got %v and %v", documents, err)
		}
	})
}
