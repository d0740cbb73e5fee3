//go:build faults

package faults

import (
	"errors"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// refusingKafka is a single broker with Kafka's defaults, which are for three, and with a policy for topics.
func refusingKafka(t *testing.T) *servers.Broker {
	t.Helper()
	classes, source := t.TempDir(), filepath.Join("testdata", "Policy.java")
	jars := repo.Path(".cache/servers/kafka/lib/*")
	if output, err := exec.CommandContext(t.Context(), "javac", "-cp", jars, "-d", classes, source).CombinedOutput(); err != nil {
		t.Fatalf("javac: %v\n%s", err, output)
	}
	// Two more listeners that lead clients astray, as behind an address translation and in containers.
	astray := servers.KafkaOptions{
		Classes: classes, Listeners: map[string]string{"NAMELESS": "PLAINTEXT", "CLOSED": "PLAINTEXT"},
		Advertised: map[string]string{"NAMELESS": "kafka.internal.invalid:9092", "CLOSED": "127.0.0.1:1"},
	}
	astray.Properties = map[string]string{
		"create.topic.policy.class.name":           "Policy",
		"default.replication.factor":               "3",
		"transaction.state.log.replication.factor": "3",
	}
	broker, err := servers.Kafka(t.Context(), astray)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = broker.Close() })
	return broker
}

// What brokers refuse is said in their own words, and the command that is printed works on them.
func refuseTopics(f *faultRun) {
	t := f.T
	broker := refusingKafka(t)
	w := world.Bare(t, world.Newest(t), "", world.On(broker.Addr()))
	w.Cfg.Checkpoint.Topic = w.Prefix + ".checkpoints"
	create := func(err error) {
		t.Helper()
		hint := world.AsError(t, err).Hint
		_, options, ok := strings.Cut(hint, "kafka-topics.sh --bootstrap-server <broker> ")
		if !ok {
			t.Fatalf("%v: no command", err)
		}
		options = strings.ReplaceAll(options, "<n>", "2")
		if output, err := broker.Tool(t.Context(), "org.apache.kafka.tools.TopicCommand", strings.Fields(options)...); err != nil {
			t.Errorf("%s: %v\n%s", options, err, output)
		}
	}

	for listener, advertised := range map[string]string{"NAMELESS": "kafka.internal.invalid:9092", "CLOSED": "127.0.0.1:1"} {
		w.Cfg.Kafka.Brokers = []string{broker.ListenerAddr(listener)}
		began := time.Now()
		did, err := w.Commands().TryInit(false)
		if took := time.Since(began); took > 15*time.Second || len(did) != 0 || err == nil || !strings.Contains(err.Error(), "the brokers answer, but advertise "+advertised) {
			t.Errorf("init did %q in %s: %v, want it to name advertised.listeners", did, took, err)
		}
	}
	w.Cfg.Kafka.Brokers = []string{broker.Addr()}

	w.Cfg.Kafka.Topics.Create = false
	_, err := w.Commands().TryInit(false)
	create(err)
	w.Cfg.Kafka.Topics.Create = true
	w.Cfg.Checkpoint.Topic = w.Prefix + ".others" // without segment.bytes
	did, err := w.Commands().TryInit(false)
	if err == nil || len(did) != 0 || !strings.Contains(err.Error(), "set transaction.state.log.replication.factor, which is 3 by default, to 1") {
		t.Errorf("init did %q: %v, want it to name the setting", did, err)
	}
	world.WithoutCheckpoints(w.Cfg) // events alone need no transaction
	w.Setup()
	w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('typo', '1', 'T', '1')")
	w.MustStop(bridge.Fatal, w.Prefix+".typo", "no team owns this name", "--create --topic "+w.Prefix+".typo --partitions <n> --replication-factor 1")
}

// awaitHalt waits until a bridge has halted before an event, and returns the log.
func awaitHalt(c *world.Command) (stderr string) {
	c.T.Helper()
	world.Await(c.T, "a bridge that has halted", func() error {
		if !strings.Contains(c.Stderr(), "halted; ") {
			return errors.New("it goes on")
		}
		return nil
	})
	return c.Stderr()
}

// halts is awaitHalt, and ends the process.
func halts(c *world.Command, code int) (stderr string) {
	c.T.Helper()
	awaitHalt(c)
	if err := c.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		c.T.Fatal(err)
	}
	_, stderr = c.Exit(code)
	return stderr
}
