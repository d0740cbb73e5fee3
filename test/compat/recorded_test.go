package compat

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/sink/kafka"
)

// recording is what the binary of a release has left in Kafka.
type recording struct {
	State       map[string]string // as world.state returns it
	DeadLetters []recorded
	Open        []string // the ids of the dead letters that are open
	LastEvent   recorded
}

type recorded struct {
	Key     string
	Value   []byte
	Headers []string // name=value
}

func newRecorded(r *kgo.Record) recorded {
	c := recorded{Key: string(r.Key), Value: r.Value}
	for _, h := range r.Headers {
		c.Headers = append(c.Headers, h.Key+"="+string(h.Value))
	}
	return c
}

func (c recorded) record() *kgo.Record {
	r := &kgo.Record{Key: []byte(c.Key), Value: c.Value, Timestamp: time.Unix(1e9, 0)} // the time is not recorded
	for _, h := range c.Headers {
		name, value, _ := strings.Cut(h, "=")
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
	}
	return r
}

// record makes v store a value of each format that it has.
func (w *world) record(v *version) (r recording) {
	w.interruptReplay(v)
	if v != first {
		w.outbox = "on_poison_kind: {too_large: claim_check}"
		w.insert("b1!")
		w.catchUp(v).exits(0)
		w.outbox = "park_keys: true"
		w.insert("c1!")
		discard := w.decide(v)
		bridge := w.run(v, "streaming")
		w.awaitConfirmed(bridge)
		w.ok(v, "dlq", "retry", "--discard", discard)
		bridge.stop().exits(0)
	}
	w.insert("d1!")
	w.decide(v)
	w.catchUp(v).exits(0)
	w.insert("e1!")
	w.halt(v)
	note := w.state()["/poison"] // the first release deletes it with the decision
	w.decide(v)
	r.State = w.state()
	r.State["/poison"], r.Open = note, texts(w.ok(latest, "dlq", "list", "--json"), ".id")
	for _, letter := range w.records("dead") {
		r.DeadLetters = append(r.DeadLetters, newRecorded(letter))
	}
	events := w.records("events")
	r.LastEvent = newRecorded(events[len(events)-1])
	return r
}

func TestRecordedBytesOpenWhole(t *testing.T) {
	eachOf(t, releases, func(t *testing.T, old *version) {
		r := recordingOf(t, old, "", func() recording { return newWorldOnNewServer(t).record(old) })
		w := newWorld(t)
		r = w.adopt(r)
		w.openState(r.State)

		w.createTopic("dead", "delete")
		for _, letter := range r.DeadLetters {
			w.produce("dead", letter.record())
		}
		w.deadLetters(today, r.Open...)
		hasValues(t, w.ok(today, "dlq", "list", "--json"), "", w.ok(latest, "dlq", "list", "--json"))
		w.maxRecord = "8KiB"
		w.start(today, "dlq", "retry").Wait() // the first release has also written the letter of e1!, which the bridge has not passed
		w.delivered("d1!")

		last := r.LastEvent.record()
		at := header(last, event.HeaderPosition)
		if got := must(event.ParsePosition(at))(t).String(); got != at {
			t.Errorf("got the position %s, want %s", got, at)
		}
		if old != first {
			var claim event.ClaimCheck
			check(t, json.Unmarshal(last.Value, &claim))
			hasValues(t, string(must(json.Marshal(claim))(t)), "", string(last.Value))
		}
	})
}

// openState writes the values to the checkpoint topic, and requires that today's commands show what they hold.
func (w *world) openState(state map[string]string) {
	w.createTopic("state", "compact")
	for key, value := range state {
		if !strings.HasPrefix(key, "/dead/") { // a decision hides the note
			w.store(key, value)
		}
	}
	list, note := w.ok(today, "checkpoint", "list", "--json"), w.ok(today, "dlq", "show")
	for key, value := range state {
		switch kind, name, _ := strings.Cut(strings.TrimPrefix(key, "/"), "/"); kind {
		case "":
			hasValues(w.T, w.ok(today, "checkpoint", "show"), ".checkpoint", value)
		case "saved":
			hasValues(w.T, list, ".saved[].checkpoint", value)
		case "t":
			hasValues(w.T, list, ".index[]", value)
		case "end":
			topics := kafka.NewTopics()
			topics.RestoreEnds(name, []byte(value))
			hasValues(w.T, string(topics.Ends()[name]), "", value)
		case "poison":
			for _, field := range []string{".position", ".where", ".id", ".reason"} {
				contains(w.T, note, texts(value, field)[0])
			}
		case "dead":
			w.store(key, value)
			if shown := w.ok(today, "dlq", "show"); !strings.Contains(shown, name) || strings.Contains(shown, "halted before") {
				w.Errorf("got %s, want the decision about %s", shown, name)
			}
		}
	}
	doctor := w.start(today, "doctor").exits(1).Output() // this Postgres has no slot
	for key := range state {
		if key != "" && strings.Contains(doctor, w.stateKey()+key) {
			w.Errorf("doctor reports the value of %s: %s", key, doctor)
		}
	}
}

// adopt gives a recording the system identifier of this cluster. Otherwise commands would take it for another
// deployment's.
func (w *world) adopt(r recording) recording {
	theirs := texts(r.State[""], ".system_id")[0]
	w.exec("select pg_switch_wal()") // past the LSN of its checkpoint
	return replaced(w.T, r, theirs, w.systemID())
}
