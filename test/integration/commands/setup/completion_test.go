package setup

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/testkit/world"
)

// The shell completes the names of saved checkpoints wherever a command takes one.
func TestCompletionOfSavedCheckpoints(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	w.Order("k", `"before"`)
	w.DrainAll()
	for _, name := range []string{"before-deploy", "friday"} {
		if _, err := replay.Save(t.Context(), w.Open(), name, false); err != nil {
			t.Fatal(err)
		}
	}
	config := w.ConfigFile("")
	for _, args := range [][]string{
		{"replay", "--config", config, "--from", ""},
		{"recover", "--config", config, "--from", ""},
		{"checkpoint", "forget", "--config", config, ""},
	} {
		stdout, _ := world.Walferry(t, append([]string{"__complete"}, args...)...).Exit(0)
		if !strings.HasPrefix(stdout, "before-deploy\nfriday\n") {
			t.Errorf("%s: completed with %q", strings.Join(args, " "), stdout)
		}
	}
}
