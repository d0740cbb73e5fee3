package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// An example of docs/guides/records.md is three blocks: configuration, sample and output. A comment in the first line of the configuration has
// flags of the command, or options of kafka.
var eventExample = regexp.MustCompile("```yaml\n(?:# (--.*)\n|# kafka: {(.*)}\n)?([^`]*)```\n\n```json\n([^`]*)```\n\n```text\n([^`]*)```")

func TestTheExamplesOfEvents(t *testing.T) {
	var page []byte
	for _, name := range []string{"../../docs/guides/records.md", "../../docs/guides/dead-letters.md", "testdata/records.md"} {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		page = append(page, text...)
	}
	examples := eventExample.FindAllStringSubmatch(string(page), -1)
	if want := strings.Count(string(page), "```yaml"); len(examples) != want {
		t.Errorf("%d of %d configurations have a sample and its output", len(examples), want)
	}
	madeUp := strings.NewReplacer(`"position":"1/1/0/1/0","committed":"2000-01-01T00:00:00Z",`, "", `,"walferry-position":"1/1/0/1/0"`, "")
	for _, parts := range examples {
		flags, kafka, database, row, want := parts[1], parts[2], parts[3], parts[4], parts[5]
		path := filepath.Join(t.TempDir(), "walferry.yaml")
		text := "kafka: {brokers: ['127.0.0.1:1'], " + kafka + "}\ndatabases:\n  - " +
			strings.ReplaceAll("name: shop\ndsn: host=127.0.0.1 port=1\nslot: s\npublication: p\n"+database, "\n", "\n    ")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		cmd, out := routeCommand(newProcess()), &strings.Builder{}
		cmd.SilenceUsage = true
		cmd.SetArgs(append(strings.Fields(flags), "--config", path, "--sample", "-"))
		cmd.SetIn(strings.NewReader(strings.Replace(row, "… 2,000 bytes …", strings.Repeat("x", 2000), 1)))
		cmd.SetOut(out)
		cmd.SetErr(io.Discard)
		if err := cmd.Execute(); err != nil {
			fmt.Fprintln(out, "walferry:", err)
		}
		if got := madeUp.Replace(out.String()); got != want {
			t.Errorf("%s%sgot  %swant %s", database, row, got, want)
		}
	}
}
