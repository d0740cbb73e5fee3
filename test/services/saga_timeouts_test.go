package services

import (
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
)

func isCommand(m outbox.Record) bool { return strings.Count(m.Headers["eventType"], ".") == 2 }

// exchange delivers messages until none is left, without moving the clock. It returns those that are held back.
func (b *bank) exchange(holdBack func(outbox.Record) bool) (held []outbox.Record) {
	b.t.Helper()
	for messages := b.Take(); len(messages) > 0; messages = b.Take() {
		for _, m := range messages {
			if holdBack != nil && holdBack(m) {
				held = append(held, m)
				continue
			}
			must(b.t, b.Deliver(m))
		}
	}
	return held
}

// The engine keeps running, while messages wait for its consumer or for walferry.
func TestSagaSurvivesABacklog(t *testing.T) {
	t.Parallel()
	for name, waits := range map[string]func(outbox.Record) bool{
		"of replies":      func(m outbox.Record) bool { return !isCommand(m) },
		"of all messages": func(outbox.Record) bool { return true },
	} {
		t.Run(name, func(t *testing.T) {
			b := parallelBank(t, "a b")
			b.start("1", "")
			var backlog []outbox.Record
			for range 10 {
				backlog = append(backlog, b.exchange(waits)...)
				b.Advance(stepTimeout)
			}
			s, err := b.move.Get(t.Context(), "1")
			must(t, err)
			if s.State != saga.Stuck || !strings.Contains(s.Problem, "timeout notices") {
				t.Errorf("got %s with the problem %q, want a report of the missing notices", s.State, s.Problem)
			}
			must(t, b.Deliver(backlog...))
			b.exchange(nil)
			b.want("1", saga.Completed, "do a, do b, completed")
		})
	}
}

// The coordinator is down from its repeat on. When it starts again, the engine is faster than the consumer.
func TestSagaSurvivesItsCoordinatorsDowntime(t *testing.T) {
	b := parallelBank(t, "a b")
	b.start("1", "")
	b.Take()
	b.Advance(stepTimeout)
	reply := b.hop(2)
	b.Advance(day)
	must(t, b.Deliver(reply...))
	b.exchange(nil)
	b.want("1", saga.Completed, "do a, do b, completed")
}

func TestSagaCompensatesAtTheSecondTimeout(t *testing.T) {
	b := parallelBank(t, "a b")
	b.start("1", "")
	commands := b.exchange(isCommand)
	for _, want := range []saga.State{saga.Running, saga.Compensating} {
		b.Advance(stepTimeout)
		notice := b.Take()
		must(t, b.Deliver(slices.Repeat(notice, 3)...)) // duplicates count once
		commands = append(commands, b.exchange(isCommand)...)
		b.want("1", want, "")
	}
	equal(t, "commands", len(commands), 3)
	must(t, b.Deliver(commands[:2]...))
	equal(t, "replies to expired commands", len(b.Take()), 0)
	equal(t, "their barriers", b.query("SELECT count(*)::text FROM saga_barriers"), "0")
	must(t, b.Deliver(commands[2]))
	b.exchange(nil)
	equal(t, "reason", b.want("1", saga.Compensated, "compensated").Reason, "a timed out")
}

func TestSagaDeadlineSparesWhatMustRun(t *testing.T) {
	b := parallelBank(t, "a b! c")
	b.start("1", "")
	command := b.Take()
	must(t, b.Deliver(command...))
	b.Take()
	for range 3 { // the stored reply of a, the pivot, and the step after it
		b.Advance(day)
		b.Take()
		must(t, b.Deliver(command...))
		command = b.hop(1)
	}
	b.want("1", saga.Completed, "do a, do b, do c, completed")
}
