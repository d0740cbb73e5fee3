package fromdebezium

import (
	"strings"
	"testing"
)

func TestAnImportKeepsTheCodec(t *testing.T) {
	const ofWorker = worker + "producer.compression.type=gzip\n"
	const ofConnector = "producer.override.compression.type=lz4\n"
	for name, c := range map[string]struct {
		connector, worker, want string
		noted                   bool
	}{
		"neither":                {worker: worker, want: ""},
		"none":                   {worker: worker + "producer.compression.type=none\n", want: ""},
		"worker":                 {worker: ofWorker, want: "gzip"},
		"both":                   {connector: ofConnector, worker: ofWorker, want: "lz4"},
		"only a connector":       {connector: ofConnector, want: "lz4", noted: true},
		"unknown worker":         {want: "", noted: true},
		"of the internal topics": {worker: worker + "compression.type=zstd\n", want: ""},
		"without override":       {connector: "producer.compression.type=lz4\n", worker: ofWorker, want: "gzip"},
	} {
		in := Input{Connector: []byte(connector + c.connector)}
		if c.worker != "" {
			in.Worker = []byte(c.worker)
		}
		r, err := Import(in)
		if err != nil {
			t.Fatal(err)
		}
		notes := strings.Join(r.Notes, "\n")
		_, codec, _ := strings.Cut(r.YAML, "compression: ")
		codec, _, _ = strings.Cut(codec, "\n")
		if codec != c.want || strings.Contains(notes, "the worker's compression") != c.noted {
			t.Errorf("%s: got\n%s%s\nwant %s, and a note: %t", name, r.YAML, notes, c.want, c.noted)
		}
		if !strings.Contains(notes, "no WAL is kept for replays") {
			t.Errorf("%s: got the notes %q, want one about replays", name, notes)
		}
	}
}
