package stream

import (
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/kafkatest"
	"github.com/walferry/walferry/internal/testkit/world"
	"github.com/walferry/walferry/sink/sinktest"
)

// The suite passes on a fake broker too: see sink/kafka.
func TestKafkaSinkConforms(t *testing.T) {
	world.Parallel(t)
	sinktest.Run(t, kafkatest.Features, func(*testing.T) sinktest.Destination {
		return kafkatest.New(world.SharedKafka(), (&net.Dialer{}).DialContext)
	})
}

func TestKillUnderLoadWithAFile(t *testing.T) { world.KillUnderLoad(t, world.ToFile(t)) }

func TestTerminateUnderLoadWithAFile(t *testing.T) { world.TerminateUnderLoad(t, world.ToFile(t)) }

// Without Kafka, `walferry init` and `walferry run` need nothing but Postgres.
func TestLinesOnStdout(t *testing.T) {
	w := world.Bare(t, world.Newest(t), "", nil)
	path := world.WriteFile(t, fmt.Sprintf(`
databases: [{name: shop, dsn: %q, slot: %s, publication: walferry, outbox: [{table: outbox}]}]
sink: {file: "-"}
admin: {listen: ""}
`, w.DSN(), w.Prefix))
	world.Walferry(t, "init", "--config", path).Exit(0)
	c := world.Walferry(t, "run", "--config", path)
	c.AwaitStreaming()
	w.Insert("k", `{"n": 1}`)
	w.AwaitCaughtUp()
	c.Terminate()
	again, _ := world.Walferry(t, "replay", "--from-table", "--to", "stdout", "--config", path).Exit(0)
	for _, out := range []string{c.Stdout(), again} {
		var l struct{ Topic, Key, Value string }
		if json.Unmarshal([]byte(out), &l) != nil || l.Topic != "outbox.event.order" || l.Key != "k" || l.Value != `{"n": 1}` {
			t.Errorf("stdout has %q", out)
		}
	}
	if n := strings.Count(c.Stderr(), "sink.file has no checkpoints"); n != 0 {
		t.Errorf("%d warnings of what is missing without checkpoints, want none for standard output", n)
	}
}
