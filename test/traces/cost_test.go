//go:build speed

package traces_test

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// TestCost compares the CPU time of `walferry run` for a backlog, without traces and with 1 % of them, in pairs whose order alternates.
func TestCost(t *testing.T) {
	const rows, rounds = 400_000, 15 // a small backlog measures how the runtime starts
	addr := servers.HeldAddr(t)
	c, s := collect(t, addr, nil), shop(t, addr, plain)
	s.Exec("ALTER TABLE outbox DROP CONSTRAINT outbox_pkey")
	s.Do(0, "init")
	env := append(s.Env, "OTEL_TRACES_SAMPLER=traceidratio", "OTEL_TRACES_SAMPLER_ARG=0.01", "OTEL_BSP_SCHEDULE_DELAY=")
	drain := func(n int, disabled string) time.Duration {
		s.Env = append(env, "OTEL_SDK_DISABLED="+disabled)
		s.Exec("TRUNCATE outbox")
		s.Exec(`INSERT INTO outbox SELECT md5(n::text), 'order', n % 1000, 'Placed', to_json(lpad(n::text, 250, 'x')), '00-' || md5(n::text) || '-`+writerSpan+`-01'
			FROM generate_series(1, $1) n`, n)
		until := s.Query("SELECT pg_current_wal_lsn()")
		var before, after syscall.Rusage
		s.Check(syscall.Getrusage(syscall.RUSAGE_CHILDREN, &before))
		s.Do(0, "run --until-lsn "+until)
		s.Check(syscall.Getrusage(syscall.RUSAGE_CHILDREN, &after))
		return time.Duration(after.Utime.Nano() + after.Stime.Nano() - before.Utime.Nano() - before.Stime.Nano())
	}
	drain(1, "true") // creates the topic
	start := drain(1, "true")
	var off, on []time.Duration
	for turn := range 2 * rounds {
		if turn%4 == 0 || turn%4 == 3 {
			off = append(off, (drain(rows, "true")-start)/rows)
		} else {
			on = append(on, (drain(rows, "false")-start)/rows)
		}
	}
	ratios := make([]float64, rounds)
	for i := range ratios {
		ratios[i] = float64(on[i]) / float64(off[i])
	}
	slices.Sort(ratios)
	t.Logf("CPU per event without traces %v, with 1 %% %v; ratios %.2f, median %.2f", off, on, ratios, ratios[rounds/2])
	if c.received() == "" {
		t.Error("no span has arrived")
	}
}
