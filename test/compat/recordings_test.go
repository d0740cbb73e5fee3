package compat

import (
	"encoding/json"
	"flag"
	"os"
	"strings"
	"testing"
)

var record = flag.Bool("record", false, "let the releases write the recordings of the chosen tests anew")

// recordingOf reads testdata/stored/RELEASE-SUBJECT.json. With -record, it first writes the result of produce there.
func recordingOf[T any](t *testing.T, old *version, subject string, produce func() T) (value T) {
	t.Helper()
	path := "testdata/stored/" + strings.TrimSuffix(old.name+"-"+subject, "-") + ".json"
	if *record {
		text := must(json.MarshalIndent(produce(), "", "\t"))(t)
		check(t, os.WriteFile(path, append(text, '\n'), 0o600))
	}
	check(t, json.Unmarshal(must(os.ReadFile(path))(t), &value))
	return value
}
