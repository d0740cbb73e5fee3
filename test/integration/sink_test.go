package integration

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/kafkatest"
	"github.com/walferry/walferry/sink/sinktest"
)

// The suite passes on a fake broker too: see sink/kafka.
func TestKafkaSinkConforms(t *testing.T) {
	sinktest.Run(t, kafkatest.Features, func(*testing.T) sinktest.Destination {
		return kafkatest.New(shared.kafka, (&net.Dialer{}).DialContext)
	})
}

// eachLine visits the events of a file as the records that Kafka would have.
func eachLine(t *testing.T, path string, visit func(*kgo.Record)) {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	n := int64(0)
	for line := range strings.Lines(string(content)) {
		var l struct {
			Topic, Key, Value, Position string
			Headers                     map[string]string
		}
		if err := json.Unmarshal([]byte(line), &l); err != nil {
			t.Fatalf("line %d: %v", n+1, err)
		}
		visit(&kgo.Record{Topic: l.Topic, Offset: n, Key: []byte(l.Key), Value: []byte(l.Value), Headers: []kgo.RecordHeader{
			{Key: "id", Value: []byte(l.Headers["id"])}, {Key: "walferry-position", Value: []byte(l.Position)},
		}})
		n++
	}
}

// toFile makes a world's bridges write to a file, without Kafka.
func toFile(t *testing.T) func(*config.Config) {
	return func(cfg *config.Config) {
		withoutCheckpoints(cfg)
		cfg.Kafka.Brokers, cfg.Sink.File = nil, filepath.Join(t.TempDir(), "events.ndjson")
	}
}

func TestKillUnderLoadWithAFile(t *testing.T) { killUnderLoad(t, toFile(t)) }

func TestTerminateUnderLoadWithAFile(t *testing.T) { terminateUnderLoad(t, toFile(t)) }

// Without Kafka, `walferry init` and `walferry run` need nothing but Postgres.
func TestLinesOnStdout(t *testing.T) {
	w := bareWorld(t, newest(t), "", nil)
	path := writeFile(t, fmt.Sprintf(`
databases: [{name: shop, dsn: %q, slot: %s, publication: walferry, outbox: [{table: outbox}]}]
sink: {file: "-"}
admin: {listen: ""}
`, w.dsn(), w.prefix))
	walferry(t, "init", "--config", path).exit(0)
	c := walferry(t, "run", "--config", path)
	c.awaitStreaming()
	w.insert("k", `{"n": 1}`)
	w.awaitCaughtUp()
	c.terminate()
	again, _ := walferry(t, "replay", "--from-table", "--to", "stdout", "--config", path).exit(0)
	for _, out := range []string{c.stdout.String(), again} {
		var l struct{ Topic, Key, Value string }
		if json.Unmarshal([]byte(out), &l) != nil || l.Topic != "outbox.event.order" || l.Key != "k" || l.Value != `{"n": 1}` {
			t.Errorf("stdout has %q", out)
		}
	}
	if n := strings.Count(c.stderr.String(), "sink.file has no checkpoints"); n != 1 {
		t.Errorf("%d warnings of what is missing without checkpoints, want 1", n)
	}
}
