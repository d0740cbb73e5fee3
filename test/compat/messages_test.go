package compat

import "testing"

// Any role can write a message, so it does not stop a bridge that a release kept running.
func TestMessagesOfAnOldFileAreNotDroppedInSilence(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	contains(t, w.ok(today, "init"), "messages.prefix")
	w.emit("a1", "")
	w.insert("a2")
	p := w.catchUp(today)
	p.exits(0)
	contains(t, p.Output(), "ignored a logical message, because messages.prefix is not set")
	w.delivered("a2")
}

func TestMessagesOfAnAdoptedSlotAreAskedAbout(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.exec("create publication walferry for table outbox with (publish = 'insert')")
	w.exec("select pg_create_logical_replication_slot('walferry', 'pgoutput')")
	w.exec("select pg_logical_emit_message(true, 'other', 'x'), pg_logical_emit_message(false, 'outbox', 'x')")
	w.insert("a1")
	w.catchUp(today, "--adopt-slot").exits(0)
	w.delivered("a1")

	w.emit("a2", "")
	w.insert("a3")
	for range 2 { // a restart is no answer
		p := w.catchUp(today)
		if p.Wait() == 0 {
			t.Fatal("run has passed the message")
		}
		contains(t, p.Output(), "messages.prefix")
	}
	w.publishMessages("")
	w.catchUp(today).exits(0)
	w.delivered("a1", "a2", "a3")

	w.database = `messages: {prefix: ""}`
	w.emit("a4", "")
	w.insert("a5")
	w.catchUp(today).exits(1) // the configuration before would have published it
	w.database = `ignore: {prefixes: [outbox]}`
	w.catchUp(today).exits(0)
	w.delivered("a1", "a2", "a3", "a5")
}

func TestMessagesOfAnOldSlotArePublished(t *testing.T) {
	onlyRelease(t, first, func(t *testing.T, old *version) {
		w := newWorld(t)
		w.database = "messages: {topic: " + w.prefix + "events}"
		w.ok(old, "init")
		for _, id := range []string{"a1", "a2"} { // the second run reads a checkpoint of today
			w.emit(id, "")
			w.catchUp(today).exits(0)
		}
		w.delivered("a1", "a2")
	})
}
