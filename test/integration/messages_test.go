package integration

import (
	"bytes"
	"strings"
	"testing"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/checkpoint/kafkastore"
	"github.com/walferry/walferry/internal/config"
)

const emitEvent = `SELECT pg_logical_emit_message(true, 'outbox', '{"id":"' || $1 || '","aggregatetype":"order","aggregateid":"k","payload":1}')`

// withoutPrefix is a configuration that does not say whether messages are events.
func withoutPrefix(c *config.Config) {
	c.Databases[0].Messages[0].Prefix, c.Databases[0].PrefixGiven = "", false
}

// Earlier versions had the default prefix outbox, and did not write into the checkpoint that messages are configured. An upgrade keeps these
// events until the configuration has the prefix.
func TestAnUpgradeKeepsLogicalMessages(t *testing.T) {
	w := newWorld(t, newest(t), nil)
	c, err := w.wiring().ReadCheckpoint(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := w.wiring().Checkpoints(c.SystemID)
	if err != nil {
		t.Fatal(err)
	}
	store, err := kafkastore.Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	value := store.Values()[cfg.Key]
	former := bytes.Replace(value, []byte(`"configured_messages":true,`), nil, 1)
	if err := store.Write(t.Context(), map[string][]byte{cfg.Key: former}); err != nil || len(former) == len(value) {
		t.Fatalf("the checkpoint of an earlier version: %v, %s", err, former)
	}
	var want []content
	for _, run := range []struct {
		id           string
		given, event bool
	}{{"first", false, true}, {"second", false, true}, {"configured", true, true}, {"removed", false, false}} {
		withoutPrefix(w.cfg)
		if run.given {
			w.cfg.Databases[0].Messages[0].Prefix, w.cfg.Databases[0].PrefixGiven = "outbox", true
		}
		w.exec(emitEvent, run.id)
		if run.event {
			want = append(want, content{id: run.id, key: "k", value: "1"})
		}
		if !run.event { // the configuration before would have published it
			w.mustStop(bridge.Fatal, "ignore.prefixes")
			w.cfg.Databases[0].Ignore.Prefixes = []string{"outbox"}
		}
		r := w.run("")
		w.awaitCaughtUp()
		r.drain()
		if warned := strings.Contains(r.log.String(), "messages: {prefix: outbox}"); warned != (run.event && !run.given) {
			t.Errorf("%s: warned %t:\n%s", run.id, warned, r.log)
		}
		w.mustPublish("order", want)
	}
}

// In a new installation no role can write events, or stop them, with a logical message. A lost checkpoint does not change that.
func TestLogicalMessagesAreOffByDefault(t *testing.T) {
	w := newWorld(t, newest(t), withoutPrefix)
	w.exec("SELECT pg_logical_emit_message(true, 'outbox', 'hello')")
	want := w.order("k", "1")
	w.drainAll()
	w.mustPublish("order", want)

	w.cfg.Checkpoint.Topic = w.prefix + ".lost"
	adopt := func() *running {
		o := w.options("", 0)
		o.AdoptSlot = true
		return w.start(o)
	}
	w.exec("SELECT pg_logical_emit_message(true, 'outbox', 'hello')")
	adopt().mustStop(bridge.Fatal, `messages: {prefix: ""}`, "messages: {prefix: outbox}")
	w.cfg.Databases[0].PrefixGiven = true
	w.exec("SELECT pg_logical_emit_message(true, 'outbox', 'hello')")
	want = append(want, w.order("k", "2")...)
	r := adopt()
	w.awaitCaughtUp()
	r.drain()
	w.mustPublish("order", want)
}
