package compat

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// A service and its bridge are upgraded at different times.
func TestServiceWritesArrayMessages(t *testing.T) {
	eachReleaseFrom(t, second, func(t *testing.T, old *version) {
		w := newWorld(t)
		w.publishMessages("")
		w.ok(old, "init")
		ids := must(old.runProgram(t, "outbox", w.dsn))(t)
		w.catchUp(today).exits(0)
		ids += must(today.runProgram(t, "outbox", w.dsn))(t)
		w.catchUp(old).exits(0)
		w.delivered(strings.Fields(ids)...)
	})
}

func TestServiceKeepsItsInbox(t *testing.T) {
	eachReleaseFrom(t, second, func(t *testing.T, old *version) {
		w := newWorld(t)
		now := time.Now().UnixMilli()
		uuid := fmt.Sprintf("%08x-%04x-7000-8000-00000000000", now>>16, now&0xffff) // of version 7, without its last digit
		must(old.runProgram(t, "inbox", w.dsn, uuid+"1"))(t)
		contains(t, must(today.runProgram(t, "inbox", w.dsn, uuid+"1", uuid+"2"))(t), "false true false true")
	})
}

func TestServiceKeepsOffsetsAndDeadLetters(t *testing.T) {
	eachReleaseFrom(t, second, func(t *testing.T, old *version) {
		w := newWorld(t)
		w.ok(old, "init")
		w.insert("a1", "a2")
		w.catchUp(old).exits(0)
		w.createTopic("billing.dead", "delete")
		brokers, dead := must(kafkaAddr())(t), w.prefix+"billing.dead"
		must(old.runProgram(t, "consume", brokers, w.prefix, "a2"))(t)
		hasValues(t, w.ok(today, "dlq", "list", dead, "--json"), "", w.ok(old, "dlq", "list", dead, "--json"))
		w.ok(today, "dlq", "replay", dead, "--group", w.prefix+"billing")
		if got, want := must(today.runProgram(t, "consume", brokers, w.prefix, "a1"))(t), "a "+payload("a1")+"\n"; got != want {
			t.Errorf("the consumer got %q, want %q", got, want)
		}
	})
}
