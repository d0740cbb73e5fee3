package compat

import "testing"

// In the first release, a file without messages.prefix published the logical messages with the prefix "outbox".
func TestMessagesOfAnOldFileAreNotDropped(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*world) (flags []string){
		"new slot":                   func(w *world) []string { w.ok(today, "init"); return nil },
		"slot of the latest release": func(w *world) []string { w.ok(latest, "init"); return nil },
		"adopted slot": func(w *world) []string {
			w.exec("create publication walferry for table outbox with (publish = 'insert')")
			w.exec("select pg_create_logical_replication_slot('walferry', 'pgoutput')")
			return []string{"--adopt-slot"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			flags := prepare(w)
			w.exec("select pg_logical_emit_message(true, 'other', 'x'), pg_logical_emit_message(false, 'outbox', 'x')")
			w.insert("a1")
			w.catchUp(today, flags...).exits(0)
			w.delivered("a1")

			w.emit("a2", "")
			w.insert("a3")
			for range 2 { // a restart is no answer
				p := w.catchUp(today)
				if p.wait() == 0 {
					t.Fatal("run has passed the message")
				}
				contains(t, p.output(), "messages.prefix")
			}
			w.publishMessages("")
			w.catchUp(today).exits(0)
			w.delivered("a1", "a2", "a3")

			w.database = `messages: {prefix: ""}`
			w.emit("a4", "")
			w.insert("a5")
			w.catchUp(today).exits(0)
			w.delivered("a1", "a2", "a3", "a5")
		})
	}
}

func TestMessagesOfAnOldSlotArePublished(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.database = "messages: {topic: " + w.prefix + "events}"
	w.ok(first, "init")
	for _, id := range []string{"a1", "a2"} { // the second run reads a checkpoint of today
		w.emit(id, "")
		w.catchUp(today).exits(0)
	}
	w.delivered("a1", "a2")
}
