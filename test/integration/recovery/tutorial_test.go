package recovery

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/testkit/world"
)

// The section "Try it" of docs/guides/resend.md does what it says, block by block.
func TestTutorialOfRecover(t *testing.T) {
	text, err := os.ReadFile(filepath.Join("..", "..", "..", "docs", "recover.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, tutorial, ok := strings.Cut(string(text), "## Try it")
	if !ok {
		t.Fatal("the tutorial is not there")
	}
	w := world.Bare(t, world.Newest(t), "", nil)
	file, report := w.ConfigFile(""), filepath.Join(t.TempDir(), "resent.ndjson")
	blocks := regexp.MustCompile("(?s)```(sh|sql)\n(.*?)```").FindAllStringSubmatch(tutorial, -1)
	for i, block := range blocks {
		for line := range strings.Lines(block[2]) {
			if line = strings.TrimSpace(line); block[1] == "sql" {
				w.Exec(strings.ReplaceAll(line, "slot('walferry')", "slot('"+w.Prefix+"')"))
				continue
			}
			command, comment, _ := strings.Cut(line, "#")
			args := strings.Fields(strings.ReplaceAll(command, "resent.ndjson", report))[1:]
			c := world.Walferry(t, append(args, "--config", file)...)
			switch {
			case args[0] != "run":
				stdout, _ := c.Exit(0)
				t.Logf("%s\n%s", line, stdout)
			case strings.Contains(comment, "exit code 67"):
				c.Exit(bridge.Gap.ExitCode())
			default:
				c.AwaitStreaming()
				w.AwaitCaughtUp()
				if i < len(blocks)-2 { // reconcile comes while it runs
					c.Terminate()
					w.Postgres().AwaitNoWalsender()
				}
			}
		}
	}
	sent, err := os.ReadFile(report)
	if n := bytes.Count(sent, []byte("\n")); err != nil || n != 2 {
		t.Errorf("%d rows were sent again, %v, want 2: %s", n, err, sent)
	}
	var values []string
	for _, r := range w.Records() {
		values = append(values, string(r.Value))
	}
	if got, want := strings.Join(values, " "), `{"order": 1} {"order": 2} {"order": 3} {"order": 4}`; got != want {
		t.Errorf("the topic has %s, want %s", got, want)
	}
}
