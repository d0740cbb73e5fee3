package stream

import (
	"bytes"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/world"
	"github.com/walferry/walferry/sink/kafka/checkpointtopic"
	"github.com/walferry/walferry/sink/kafka/kafkastate"
)

const emitEvent = `SELECT pg_logical_emit_message(true, 'outbox', '{"id":"' || $1 || '","aggregatetype":"order","aggregateid":"k","payload":1}')`

// withoutPrefix is a configuration that does not say whether messages are events.
func withoutPrefix(c *config.Config) {
	c.Databases[0].Messages[0].Prefix, c.Databases[0].PrefixGiven = "", false
}

// Earlier versions had the default prefix outbox, and did not write into the checkpoint that messages are configured. An upgrade keeps these
// events until the configuration has the prefix.
func TestAnUpgradeKeepsLogicalMessages(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	c, err := w.Open().ReadCheckpoint(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := w.Open().Store.(kafkastate.Store).Config(c.SystemID)
	if err != nil {
		t.Fatal(err)
	}
	store, err := checkpointtopic.Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	value := store.Values()[cfg.Key]
	former := bytes.Replace(value, []byte(`"configured_messages":true,`), nil, 1)
	if err := store.Write(t.Context(), map[string][]byte{cfg.Key: former}); err != nil || len(former) == len(value) {
		t.Fatalf("the checkpoint of an earlier version: %v, %s", err, former)
	}
	var want []world.Content
	for _, run := range []struct {
		id           string
		given, event bool
	}{{"first", false, true}, {"second", false, true}, {"configured", true, true}, {"removed", false, false}} {
		withoutPrefix(w.Cfg)
		if run.given {
			w.Cfg.Databases[0].Messages[0].Prefix, w.Cfg.Databases[0].PrefixGiven = "outbox", true
		}
		w.Exec(emitEvent, run.id)
		if run.event {
			want = append(want, world.Content{ID: run.id, Key: "k", Value: "1"})
		}
		if !run.event { // the configuration before would have published it
			w.MustStop(bridge.Fatal, "ignore.prefixes")
			w.Cfg.Databases[0].Ignore.Prefixes = []string{"outbox"}
		}
		r := w.Run("")
		w.AwaitCaughtUp()
		r.Drain()
		if warned := strings.Contains(r.Log.String(), "messages: {prefix: outbox}"); warned != (run.event && !run.given) {
			t.Errorf("%s: warned %t:\n%s", run.id, warned, r.Log)
		}
		w.MustPublish("order", want)
	}
}

// In a new installation no role can write events, or stop them, with a logical message. A lost checkpoint does not change that.
func TestLogicalMessagesAreOffByDefault(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), withoutPrefix)
	w.Exec("SELECT pg_logical_emit_message(true, 'outbox', 'hello')")
	want := w.Order("k", "1")
	w.DrainAll()
	w.MustPublish("order", want)

	w.Cfg.Checkpoint.Topic = w.Prefix + ".lost"
	adopt := func() *world.Running {
		o := w.Options("", 0)
		o.AdoptSlot = true
		return w.Start(o)
	}
	w.Exec("SELECT pg_logical_emit_message(true, 'outbox', 'hello')")
	adopt().MustStop(bridge.Fatal, `messages: {prefix: ""}`, "messages: {prefix: outbox}")
	w.Cfg.Databases[0].PrefixGiven = true
	w.Exec("SELECT pg_logical_emit_message(true, 'outbox', 'hello')")
	want = append(want, w.Order("k", "2")...)
	r := adopt()
	w.AwaitCaughtUp()
	r.Drain()
	w.MustPublish("order", want)
}
