package services

import (
	"fmt"
	"testing"

	"github.com/walferry/walferry/saga"
)

// The coordinator's walferry is away, while sagas start. The participant is healthy, and needs more than one timeout for the backlog.
func TestSagaIsNotCompensatedForItsOwnOutage(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		steps       string
		outageTicks int
		startsAt    func(tick int) int
	}{
		"steady load":    {"a", outageTicks, func(tick int) int { return count(tick < outageTicks+ticksPerTimeout && tick%5 < 3) }},
		"a burst":        {"a", outageTicks, func(tick int) int { return 35 * count(tick == 0) }},
		"a short outage": {"a", ticksPerTimeout * 5 / 4, func(tick int) int { return 18 * count(tick == 0) }},
		"two steps":      {"a b", outageTicks, func(tick int) int { return 18 * count(tick == 0) }},
	} {
		t.Run(name, func(t *testing.T) {
			l := loadedBank{bank: parallelBank(t, c.steps)}
			const unfinished = "SELECT count(*)::text FROM saga_instances WHERE finished_at IS NULL"
			for tick := 0; tick < c.outageTicks || l.query(unfinished) != "0"; tick++ {
				if tick > 20*ticksPerTimeout {
					t.Fatalf("got %s unfinished sagas, want none", l.query(unfinished))
				}
				for i := range c.startsAt(tick) {
					l.start(fmt.Sprint(tick, "/", i), "")
				}
				if tick >= c.outageTicks {
					l.publish()
					l.work()
				}
				l.endTick()
			}
			equal(t, "compensated sagas", l.query("SELECT count(*)::text FROM saga_instances WHERE state = 'compensated'"), "0")
		})
	}
}

func count(condition bool) int {
	if condition {
		return 1
	}
	return 0
}

// The participant never answers the delayed saga. If it answers others, their commands may be what keeps it from beginning the repeats.
func TestSagaStillTimesOutAfterItsOwnOutage(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ otherSagas, timeouts int }{
		"the participant is away":        {0, 2},
		"the participant answers others": {1, 6},
	} {
		t.Run(name, func(t *testing.T) {
			b := parallelBank(t, "a")
			b.start("1", "")
			b.Advance(stepTimeout)
			b.Advance(stepTimeout)
			b.exchange(isCommand)
			for i := range c.timeouts {
				b.want("1", saga.Running, "")
				for j := range c.otherSagas {
					b.start(fmt.Sprint(i, "/", j), "")
				}
				b.exchange(nil)
				b.timeOut()
			}
			b.want("1", saga.Compensating, "")
		})
	}
}

func TestSagaIsStuckIfItsNoticesAreAlwaysLate(t *testing.T) {
	b := parallelBank(t, "a")
	b.start("1", "")
	for range 10 {
		b.want("1", saga.Running, "")
		b.Advance(stepTimeout)
		b.Advance(stepTimeout * 3 / 4)
		b.exchange(isCommand)
	}
	b.wantStuck("1", "the timeout notices come back late", "")
	b.Settle(nil)
	b.want("1", saga.Completed, "do a, completed")
}
