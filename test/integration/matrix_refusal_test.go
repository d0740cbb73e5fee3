//go:build faults

package integration

import (
	"errors"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// refusingKafka is a single broker with Kafka's defaults, which are for three, and with a policy for topics.
func refusingKafka(t *testing.T) *servers.Broker {
	t.Helper()
	classes, source := t.TempDir(), filepath.Join("testdata", "Policy.java")
	jars := filepath.Join("..", "..", ".cache", "servers", "kafka", "lib", "*")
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
	w := bareWorld(t, newest(t), "", on(broker.Addr()))
	w.cfg.Checkpoint.Topic = w.prefix + ".checkpoints"
	create := func(err error) {
		t.Helper()
		hint := asError(t, err).Hint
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
		w.cfg.Kafka.Brokers = []string{broker.ListenerAddr(listener)}
		began := time.Now()
		did, err := w.tryInit(false)
		if took := time.Since(began); took > 15*time.Second || len(did) != 0 || err == nil || !strings.Contains(err.Error(), "the brokers answer, but advertise "+advertised) {
			t.Errorf("init did %q in %s: %v, want it to name advertised.listeners", did, took, err)
		}
	}
	w.cfg.Kafka.Brokers = []string{broker.Addr()}

	w.cfg.Kafka.Topics.Create = false
	_, err := w.tryInit(false)
	create(err)
	w.cfg.Kafka.Topics.Create = true
	w.cfg.Checkpoint.Topic = w.prefix + ".others" // without segment.bytes
	did, err := w.tryInit(false)
	if err == nil || len(did) != 0 || !strings.Contains(err.Error(), "set transaction.state.log.replication.factor, which is 3 by default, to 1") {
		t.Errorf("init did %q: %v, want it to name the setting", did, err)
	}
	withoutCheckpoints(w.cfg) // events alone need no transaction
	w.setup()
	w.exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('typo', '1', 'T', '1')")
	w.mustStop(bridge.Fatal, w.prefix+".typo", "no team owns this name", "--create --topic "+w.prefix+".typo --partitions <n> --replication-factor 1")
}

// awaitHalt waits until a bridge has halted before an event, and returns the log.
func (c *command) awaitHalt() (stderr string) {
	c.t.Helper()
	await(c.t, "a bridge that has halted", func() error {
		if !strings.Contains(c.stderr.String(), "halted; ") {
			return errors.New("it goes on")
		}
		return nil
	})
	return c.stderr.String()
}

// halts is awaitHalt, and ends the process.
func (c *command) halts(code int) (stderr string) {
	c.t.Helper()
	c.awaitHalt()
	if err := c.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		c.t.Fatal(err)
	}
	_, stderr = c.exit(code)
	return stderr
}
