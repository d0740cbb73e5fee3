package services

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/saga"
	"github.com/walferry/walferry/saga/sagametrics"
	"github.com/walferry/walferry/saga/sagatest"
)

func (b *bank) metrics() map[string]float64 { return b.gather("GAUGE") }

// gather returns each metric of a type by its name without the prefix, followed by the values of its labels.
func (b *bank) gather(metricType string) map[string]float64 {
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(sagametrics.New(b.engine))
	families, err := registry.Gather()
	must(b.t, err)
	all := map[string]float64{}
	for _, family := range families {
		if family.GetType().String() != metricType {
			continue
		}
		for _, metric := range family.GetMetric() {
			name := strings.TrimPrefix(family.GetName(), "walferry_saga_")
			for _, label := range metric.GetLabel() {
				name += " " + label.GetValue()
			}
			all[name] = metric.GetGauge().GetValue() + metric.GetCounter().GetValue()
		}
	}
	return all
}

// startStuck starts a saga that fails to undo its step a.
func (b *bank) startStuck(id string) {
	b.failIn("undo a", errors.New("a bug"))
	b.start(id, "b")
	b.Settle(nil)
	b.failIn("", nil)
}

func TestSagaMetrics(t *testing.T) {
	b := parallelBank(t, "a b")
	equal(t, "at rest", fmt.Sprint(b.metrics()),
		"map[oldest_seconds move:0 open move compensating:0 open move running:0 open move stuck:0 timers_failing:0 timers_overdue_seconds:0 up:1]")
	b.startStuck("stuck")
	b.startLongAgo("old")
	b.schedule(saga.Timer{Name: "late", After: -2 * time.Hour})
	got := b.metrics()
	equal(t, "stuck", got["open move stuck"], 1)
	equal(t, "running", got["open move running"], 1)
	equal(t, "the oldest has 99 days or more", got["oldest_seconds move"] >= 99*day.Seconds(), true)
	equal(t, "overdue hours", int(got["timers_overdue_seconds"]/3600), 2)
	b.pool.Close()
	equal(t, "without Postgres", fmt.Sprint(b.metrics()), "map[up:0]")
}

func TestSagaReportsTimeoutsAndOutcomes(t *testing.T) {
	b := parallelBank(t, "a b")
	equal(t, "counters at rest", len(b.gather("COUNTER")), 7)
	b.start("secret completed", "")
	b.Settle(nil)
	b.start("secret late", "")
	b.Settle(sagatest.Plan{0: sagatest.Delay, 3: sagatest.Drop})
	b.start("secret cancelled", "")
	late := b.Take()
	b.Advance(stepTimeout)
	must(t, b.Deliver(late...))
	must(t, b.commit(func(ctx context.Context, tx pgx.Tx) error {
		return b.move.Cancel(ctx, tx, "secret cancelled", "secret note")
	}))
	b.Settle(nil)

	b.start("secret stuck", "b")
	b.failIn("undo a", subscribe.Permanent(errors.New("secret reason")))
	says(t, b.Deliver(b.hop(4)...), "secret reason")
	b.hop(1)
	must(t, b.engine.Resolve(t.Context(), "move", "secret stuck", saga.Compensated, "secret note"))

	equal(t, "counters", fmt.Sprint(b.gather("COUNTER")), "map[compensations_total move:3 "+
		"ended_total compensated move:2 ended_total completed move:1 ended_total resolved move:1 "+
		"skipped_total deadline move:1 skipped_total replay move:0 timeouts_total move:3]")
	log := b.log.String()
	started := b.want("secret late", saga.Compensated, "compensated").Started.Format("2006-01-02T15:04:05.000Z")
	for _, want := range []string{
		`WARN msg="saga: a step has timed out" saga=move started=` + started + " step=a",
		"step=a detail=timeout", "step=b detail=rejected", "detail=cancelled", `msg="saga: compensated"`,
		`ERROR msg="saga: stuck`, "resolved by a person", "its deadline has passed",
	} {
		equal(t, "the log has "+want, strings.Contains(log, want), true)
	}
	equal(t, "the log has an ID, a note or a reason", strings.Contains(log, "secret") || strings.Contains(log, "no funds"), false)
}

func TestSagaEffectAfterItWasResolved(t *testing.T) {
	b := parallelBank(t, "a b")
	b.startStuck("1")
	must(t, b.engine.Resolve(t.Context(), "move", "1", saga.Compensated, "refunded by hand"))
	equal(t, "turns after the end", len(b.Settle(nil)), 0)
	b.want("1", saga.Compensated, "do a, compensated")

	must(t, b.Deliver(b.DeadLetters...))
	b.Settle(nil)
	b.wantStuck("1", "a: reported undone after the saga had ended", "do a, compensated, undo a")
	must(t, b.engine.Resolve(t.Context(), "move", "1", saga.Compensated, "took back the second refund"))
	must(t, b.Deliver(b.DeadLetters...))
	b.Settle(nil)
	var notes []string
	for _, entry := range b.want("1", saga.Compensated, "do a, compensated, undo a").History {
		if entry.Event == "resolved" {
			notes = append(notes, entry.Note)
		}
	}
	equal(t, "notes", strings.Join(notes, "; "), "refunded by hand; took back the second refund")
}

func TestSagaCancelSucceedsIfTheSagaHasTurnedBack(t *testing.T) {
	b := parallelBank(t, "a b")
	cancel := func(id, note string) error { return b.engine.Cancel(t.Context(), "move", id, note) }
	b.start("cancelled", "")
	b.hop(2)
	must(t, cancel("cancelled", "first"))
	undo := b.Take()
	must(t, cancel("cancelled", "second"))
	equal(t, "commands of the second call", len(b.Take()), 0)
	must(t, b.Deliver(undo...))
	b.exchange(nil)
	must(t, cancel("cancelled", "after the end"))
	equal(t, "reason", b.want("cancelled", saga.Compensated, "do a, undo a, compensated").Reason, "cancelled: first")

	b.start("rejected", "b")
	b.start("completed", "")
	b.exchange(nil)
	must(t, cancel("rejected", "not needed"))
	wantError(t, cancel("completed", "too late"), saga.ErrState)

	// A step takes effect after a person has ended the saga, and no Cancel would undo it.
	b.start("resolved", "")
	late := b.Take()
	b.exec("UPDATE saga_instances SET progress = progress::jsonb || '{\"problem\": \"any\"}' WHERE id = 'resolved'")
	must(t, b.engine.Resolve(t.Context(), "move", "resolved", saga.Compensated, "by hand"))
	must(t, b.Deliver(late...))
	b.exchange(nil)
	b.want("resolved", saga.Stuck, "compensated, do a")
	wantError(t, cancel("resolved", "in vain"), saga.ErrState)
}

func TestSagaList(t *testing.T) {
	b := parallelBank(t, "a b")
	b.start("completed", "")
	b.startStuck("stuck")
	for _, id := range []string{"3", "1", "2"} {
		b.start(id, "")
	}
	b.exec("UPDATE saga_instances SET started_at = now() - interval '2 hours' WHERE state = 'running'")
	for filter, want := range map[saga.Filter]string{
		{}: "1 2 3 stuck | ", {Limit: 2}: "1 2 | 3 stuck | ", {OlderThan: time.Hour}: "1 2 3 | ",
		{State: saga.Completed, Saga: "move"}: "completed | ", {Saga: "other"}: "| ",
	} {
		got := ""
		for got == "" || filter.After != "" {
			page, err := b.engine.List(t.Context(), filter)
			must(t, err)
			for _, s := range page.Sagas {
				got += s.ID + " "
			}
			got, filter.After = got+"| ", page.Next
		}
		equal(t, fmt.Sprintf("%+v", filter), got, want)
	}
}

func TestSagaHTTP(t *testing.T) {
	b := parallelBank(t, "a b")
	b.startStuck("x/é")
	b.start("1", "")
	mux := http.NewServeMux()
	mux.Handle("/sagas/", http.StripPrefix("/sagas", b.engine.Handler()))
	const note, stuck = `{"note": "ann <b>"}`, "/move/x%2F%C3%A9"
	for _, c := range []struct {
		request, header, body string
		status                int
		want                  string
	}{
		{"GET /?state=stuck", "", "", 200, `"id":"x/é","state":"stuck"`},
		{"GET /?older_than=1h", "", "", 200, `{"sagas":[]}`},
		{"GET /?status=stuck", "", "", 400, "none of saga, state"},
		{"GET /?limit=1001", "", "", 400, "1 to 1000"},
		{"GET " + stuck, "", "", 200, `"step":"b","event":"rejected","note":"no funds"`},
		{"GET /move/2", "", "", 404, "no such saga"},
		{"GET /move/%00", "", "", 400, "the ID must be"},
		{"GET /move/1/cancel", "", note, 405, ""},
		{"POST /move/1/cancel", "Origin: https://other.example", note, 403, ""},
		{"POST /move/1/cancel", "Sec-Fetch-Site: same-site", note, 403, ""},
		{"POST /move/1/cancel", "", `{}`, 400, "the note must be"},
		{"POST /move/1/cancel", "", strings.Repeat(" ", 1<<20) + note, 400, "too large"},
		{"POST /move/1/resolve", "", `{"note": "n", "outcome": "completed"}`, 409, "the saga is running"},
		{"POST /move/1/cancel", "Sec-Fetch-Site: same-origin", note, 200, `"state":"compensating","reason":"cancelled: ann \u003cb\u003e"`},
		{"POST " + stuck + "/retry", "", note, 200, `"event":"retried"`},
		{"POST " + stuck + "/resolve", "", note, 400, "the outcome must be"},
		{"POST " + stuck + "/resolve", "", `{"note": "n", "outcome": "compensated"}`, 200, `"state":"compensated"`},
	} {
		method, path, _ := strings.Cut(c.request, " ")
		request, got := httptest.NewRequest(method, "/sagas"+path, strings.NewReader(c.body)), httptest.NewRecorder()
		if name, value, ok := strings.Cut(c.header, ": "); ok {
			request.Header.Set(name, value)
		}
		mux.ServeHTTP(got, request)
		if got.Code != c.status || !strings.Contains(got.Body.String(), c.want) {
			t.Errorf("%s: got %d %s, want %d with %s", c.request, got.Code, got.Body, c.status, c.want)
		}
	}
}
