package admin_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/internal/admin"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
)

func TestThePageIsGreenOnlyWithEvidence(t *testing.T) {
	stalled := &flow.Judgement{Verdict: flow.Stalled, Side: flow.Other, Reason: "it does not move", Cure: "`SELECT pg_catalog.pg_terminate_backend(7)`"}
	for name, test := range map[string]struct {
		edit func(*monitor.Status)
		want []string
	}{
		"flowing": {func(*monitor.Status) {}, []string{`class="good"`, "Flowing: caught up", "no limit: watch the disk"}},
		"a standby whose leader stalls": {
			func(s *monitor.Status) { s.State, s.Role, s.Progress = monitor.OnStandby, "standby", stalled },
			[]string{`class="bad"`, "Stalled: events wait", "it does not move", "What to do: <code>SELECT pg_catalog.pg_terminate_backend(7)</code>"},
		},
		"blind": {
			func(s *monitor.Status) {
				s.Progress = &flow.Judgement{Verdict: flow.Unknown, Reason: "the slot cannot be read"}
			},
			[]string{`class="busy"`, "Unknown whether events move", "the slot cannot be read"},
		},
		"decoding": {func(s *monitor.Status) { s.Progress = &flow.Judgement{Verdict: flow.Decoding} }, []string{`class="busy"`, "large transaction"}},
		"blocked": {
			func(s *monitor.Status) { s.State, s.Reason = monitor.Blocked, "no queue is bound" },
			[]string{`class="bad"`, "Stalled: events wait", "no queue is bound"},
		},
		"paused, and close to the limit": {
			func(s *monitor.Status) {
				s.State, s.Room = monitor.Paused, &flow.Room{Limit: 512 << 20, Left: 57 << 20, Used: 0.89}
				s.HeldBackBy = &flow.Transaction{PID: 4711, Application: "report", Seconds: 300}
			},
			[]string{`class="bad"`, "89 % of the limit of 512 MiB", `class="limit"`, "pid 4711", "5 min", "<code>SELECT pg_catalog.pg_terminate_backend(4711)</code>", "max_slot_wal_keep_size"},
		},
		"catching up, between two batches": {
			func(s *monitor.Status) { s.CatchUp = &monitor.CatchUp{Active: true, Left: 3 << 30, Seconds: 89.5} },
			[]string{`class="busy"`, "Flowing: catching up", "3.0 GiB of WAL left, about 1m30s"},
		},
		"a backlog that is streamed": {
			func(s *monitor.Status) { s.CatchUp = &monitor.CatchUp{Refused: "a right is missing", Hint: "GRANT it"} },
			[]string{"the backlog is streamed, because a right is missing", "For a faster catch-up: GRANT it"},
		},
		"dead letters": {
			func(s *monitor.Status) { s.Undelivered = &monitor.Undelivered{DeadLetters: 3, ParkedKeys: 2} },
			[]string{"3 open", "<dt>Parked keys</dt><dd>2</dd>", "<code>walferry dlq retry</code>"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := &told{status: monitor.Status{
				Database: "shop", State: monitor.Streaming, Role: "leader", Ready: true, WALStatus: "reserved", Progress: &flow.Judgement{Verdict: flow.Flowing},
			}}
			b.tell(test.edit)
			mustShow(t, read(t, admin.Handler(t.Context(), b.statuses, alone, prometheus.NewRegistry(), "")), test.want...)
		})
	}
}

func TestThePageShowsTheBusiestTopics(t *testing.T) {
	registry := prometheus.NewRegistry()
	published := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "walferry_events_published_total"}, []string{"database", "topic"})
	registry.MustRegister(published)
	for i := range 30 {
		published.WithLabelValues("shop", fmt.Sprint("topic-", i)).Add(float64(100 * i))
	}
	published.WithLabelValues("billing", "invoices").Add(1e6)
	page := read(t, admin.Handler(t.Context(), (&told{status: monitor.Status{Database: "shop"}}).statuses, alone, registry, ""))
	mustShow(t, page, "<td>topic-29</td><td>2,900</td>", "<td>20 more topics</td><td>19,000</td>")
	if strings.Contains(page, "invoices") || strings.Contains(page, "topic-19<") {
		t.Errorf("the page shows a topic of another database, or a quiet one:\n%s", page)
	}
}
