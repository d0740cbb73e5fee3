package poison

import (
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

// The commands that `dlq show` and `dlq add` print lead from a halt to a table and topics that agree.
func TestAdviceClosesADeadLetter(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	path := w.ConfigFile("")
	paste := func(output, command string) string {
		t.Helper()
		line := regexp.MustCompile(`(?m)walferry (` + command + ` .*)$`).FindStringSubmatch(output)
		if line == nil {
			t.Fatalf("no walferry %s in:\n%s", command, output)
		}
		stdout, _ := world.Walferry(t, strings.Fields(line[1])...).Exit(0)
		return stdout
	}
	w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('not/a/topic', 'k', 'T', '1')")
	world.Walferry(t, "run", "--until-lsn", w.Postgres().WALEnd(), "--config", path).Exit(65)
	shown, _ := world.Walferry(t, "dlq", "show", "--config", path).Exit(0)
	added := paste(shown, "dlq add")

	w.Order("k", "1")
	w.Postgres().AwaitNoWalsender()
	w.Run("")
	world.Walferry(t, "reconcile", "--config", path).Exit(68)
	paste(added, "dlq discard")
	world.Walferry(t, "reconcile", "--config", path).Exit(0)
}
