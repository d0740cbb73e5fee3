//go:build speed

package services

import (
	"crypto/rand"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
)

// fullBank has so many finished sagas, barriers and waiting timers. Its IDs are random, so new ones land all over the indexes.
func fullBank(b *testing.B, rows int) *bank {
	bank := newBank(durable(b), "a")
	bank.start("first", "")
	bank.schedule(saga.Timer{Name: "first", After: day})
	bank.Settle(nil)
	const id, copies = "upper(md5(n::text))", ", generate_series(1, $1) n"
	bank.exec(`INSERT INTO saga_instances (saga, id, state, data, progress, started_at, finished_at)
		SELECT saga, `+id+`, state, data, progress, clock_timestamp(), now() FROM saga_instances`+copies, rows)
	bank.exec(`INSERT INTO saga_barriers (saga, id, step, state, data, headers, started_at)
		SELECT saga, `+id+`, step, state, data, headers, clock_timestamp() FROM saga_barriers`+copies, rows)
	bank.exec(`INSERT INTO saga_timers (name, event, due_at) SELECT `+id+`, event, due_at + n * interval '1s' FROM saga_timers`+copies, rows)
	bank.exec("VACUUM ANALYZE saga_instances, saga_barriers, saga_timers")
	bank.exec("CHECKPOINT")
	bank.runInstance()
	return bank
}

// stepRate measures steps per second, each with its start, its command and its reply.
func (b *bank) stepRate() float64 {
	const steps = 1000
	b.exec("TRUNCATE outbox, calls")
	began := time.Now()
	for range steps {
		b.start(b.query("SELECT upper(md5($1))", rand.Text()), "")
	}
	b.hop(2)
	rate := steps / time.Since(began).Seconds()
	equal(b.t, "all are completed", b.query("SELECT (count(*) = $1)::text FROM calls WHERE call = 'completed'", steps), "true")
	return rate
}

// lateness returns how long after their time the last of some timers is committed to the outbox.
func (b *bank) lateness(timers int, lead time.Duration) time.Duration {
	due := time.Now().Add(lead)
	all := make([]saga.Timer, timers)
	for i := range all {
		all[i] = saga.Timer{Name: rand.Text(), At: due}
	}
	b.exec("TRUNCATE outbox")
	b.schedule(all...)
	eventually(b.t, "the timers have fired", func() bool { return b.query("SELECT (count(*) = $1)::text FROM outbox", timers) == "true" })
	return time.Since(due).Round(time.Millisecond)
}

func BenchmarkSagaWithFullTables(b *testing.B) {
	small, large := fullBank(b, 100_000), fullBank(b, 1_000_000)
	interleave(b, "steps a second with 1,000,000 and 100,000 finished sagas, barriers and waiting timers", "rate", small.stepRate, large.stepRate)
	for _, timers := range []int{1, 1000} {
		var late []time.Duration
		for round := range 3 * rounds {
			late = append(late, large.lateness(timers, time.Second+time.Duration(round)*10*time.Millisecond))
		}
		slices.Sort(late)
		b.Logf("%d due among 1,000,000 timers: written after %v (%v to %v)", timers, late[len(late)/2], late[0], late[len(late)-1])
	}
}

func BenchmarkSagaAgainstTheRelease(b *testing.B) {
	v, db := buildVersions(b, "sagarate"), durable(b)
	newInbox(b, db)
	db.exec(saga.Schema("") + ";" + newWriter(b, outbox.Config{}).Schema())
	wire, far := distant(b, db.dsn)
	wire.Set(2 * time.Millisecond)
	for _, server := range []struct{ distance, dsn string }{{"0ms", db.dsn}, {"2ms", far}} {
		for _, size := range []string{"100", "50000"} {
			what := fmt.Sprintf("sagas a minute at %s, with %s bytes", server.distance, size)
			v.compare(what, server.distance+"-"+size, func() []string {
				db.exec("TRUNCATE saga_instances, saga_barriers, outbox, effects")
				return []string{"-dsn", server.dsn, "-size", size}
			})
		}
	}
}
