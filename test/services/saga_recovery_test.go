package services

import (
	"fmt"
	"testing"

	"github.com/walferry/walferry/outbox"
)

// The participant handles one command at a time, and each Do or Undo takes one tick of the simulated clock.
const (
	ticksPerTimeout = 20
	outageTicks     = 3 * ticksPerTimeout
	measuredTicks   = 4 * ticksPerTimeout
	allowedTicks    = 2 * ticksPerTimeout
)

// loadedBank runs sagas of one step at 60 % of the participant's capacity.
type loadedBank struct {
	*bank
	unpublished, commands []outbox.Record
	inProgress            []outbox.Record // the reply of the function that runs in this tick
}

func (l *loadedBank) take() []outbox.Record {
	messages := l.Take()
	l.exec("DELETE FROM outbox")
	return messages
}

// publish gives the coordinator its messages at once, and queues those of the participant.
func (l *loadedBank) publish() {
	for l.unpublished = append(l.unpublished, l.take()...); len(l.unpublished) > 0; l.unpublished = l.take() {
		for _, m := range l.unpublished {
			if isCommand(m) {
				l.commands = append(l.commands, m)
			} else {
				must(l.t, l.Deliver(m))
			}
		}
	}
}

// work handles commands until one of them has called a function. That takes the rest of the tick.
func (l *loadedBank) work() {
	busy := false
	l.fail = func(string) error {
		busy = true
		return nil
	}
	for !busy && len(l.commands) > 0 {
		must(l.t, l.Deliver(l.commands[0]))
		l.commands = l.commands[1:]
	}
	l.inProgress = l.take()
}

func (l *loadedBank) endTick() {
	l.Advance(stepTimeout / ticksPerTimeout)
	l.unpublished = append(append(l.unpublished, l.take()...), l.inProgress...) // a timeout wins against a reply
}

// In the four timeouts after the outage, sagas keep starting. Each of them has two timeouts to complete.
func TestSagaRecoversUnderLoad(t *testing.T) {
	t.Parallel()
	for _, away := range []string{"participant", "walferry"} {
		t.Run(away, func(t *testing.T) {
			l := loadedBank{bank: parallelBank(t, "a")}
			startsAt := func(tick int) bool { return tick%5 < 3 }
			started, completed := 0, 0
			for tick := range outageTicks + measuredTicks + allowedTicks {
				if startsAt(tick) {
					l.start(fmt.Sprint(tick), "")
				}
				back := tick >= outageTicks
				if back || away != "walferry" {
					l.publish()
				}
				if back {
					l.work()
				}
				l.endTick()
				if start := tick - allowedTicks + 1; start >= outageTicks && startsAt(start) {
					started++
					if l.calls(fmt.Sprint(start)) == "do a, completed" {
						completed++
					}
				}
			}
			undone := l.query("SELECT count(*)::text FROM calls WHERE call LIKE 'undo%'")
			t.Logf("%d of %d new sagas completed within two timeouts; %s steps ran and were undone", completed, started, undone)
			if completed*100 < started*95 {
				t.Error("want at least 95 %")
			}
		})
	}
}
