// Package sagametrics shows stuck sagas, old sagas, late timers, timeouts and outcomes to Prometheus.
//
//	prometheus.MustRegister(sagametrics.New(engine))
//
// Register the collector in coordinators and in participants. All instances of a service report the same gauges. Each has its own
// counters, so sum their rates.
//
// # Metrics
//
//   - walferry_saga_open{saga, state} counts unfinished sagas. Alert if it is above 0 for state="stuck".
//   - walferry_saga_oldest_seconds{saga} is the age of the oldest unfinished saga. Alert if that is longer than a saga may take.
//   - walferry_saga_timers_overdue_seconds is how late the earliest timer, timeout or hold is. Alert above 60: either no instance calls
//     Engine.Run, or a hold has lost its participant.
//   - walferry_saga_timers_failing counts the timers, timeouts and holds whose last attempt failed. They are retried within a minute. Alert
//     above 0, and look for the cause in the log.
//   - walferry_saga_up is 1 if the tables could be read. Alert if it is 0.
//   - walferry_saga_timeouts_total{saga} counts the commands whose reply did not come in time.
//   - walferry_saga_compensations_total{saga} counts the compensations that have begun, for any cause.
//   - walferry_saga_ended_total{saga, outcome} counts the sagas that were completed, compensated, or resolved by a person.
//   - walferry_saga_skipped_total{saga, reason} counts the messages that were skipped: for their deadline, or as a replay. If a participant
//     without a backlog skips commands for their deadline, compare the clock of its database with the coordinator's.
package sagametrics

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/saga"
)

// timeout is below the 10 s that Prometheus gives a scrape by default.
const timeout = 5 * time.Second

type collector struct {
	engine                                  *saga.Engine
	up, open, oldest, overdue, failing      *prometheus.Desc
	timeouts, compensations, ended, skipped *prometheus.Desc
}

// New returns a collector that reads the tables at each scrape. If that fails, walferry_saga_up is 0 and the other gauges are absent.
func New(engine *saga.Engine) prometheus.Collector {
	describe := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("walferry_saga_"+name, help, labels, nil)
	}
	return &collector{
		engine:  engine,
		up:      describe("up", "1 if the tables of sagas could be read."),
		open:    describe("open", "Sagas that are running, compensating or stuck.", "saga", "state"),
		oldest:  describe("oldest_seconds", "Age of the oldest unfinished saga.", "saga"),
		overdue: describe("timers_overdue_seconds", "How long ago the earliest timer, time limit or hold should have been handled."),
		failing: describe("timers_failing", "Timers, time limits and holds whose last attempt has failed."),

		timeouts:      describe("timeouts_total", "Commands whose reply did not come in time.", "saga"),
		compensations: describe("compensations_total", "Compensations that have begun.", "saga"),
		ended:         describe("ended_total", "Sagas that were completed, compensated or resolved.", "saga", "outcome"),
		skipped:       describe("skipped_total", "Messages that were skipped for their deadline, or as a replay.", "saga", "reason"),
	}
}

func (c *collector) Describe(out chan<- *prometheus.Desc) {
	for _, desc := range []*prometheus.Desc{c.up, c.open, c.oldest, c.overdue, c.failing, c.timeouts, c.compensations, c.ended, c.skipped} {
		out <- desc
	}
}

func (c *collector) Collect(out chan<- prometheus.Metric) {
	c.collectCounters(out)
	c.collectGauges(out)
}

func (c *collector) collectCounters(out chan<- prometheus.Metric) {
	set := func(desc *prometheus.Desc, value int, labels ...string) {
		out <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(value), labels...)
	}
	for name, counts := range c.engine.Counts() {
		set(c.timeouts, counts.Timeouts, name)
		set(c.compensations, counts.Compensations, name)
		set(c.ended, counts.Completed, name, string(saga.Completed))
		set(c.ended, counts.Compensated, name, string(saga.Compensated))
		set(c.ended, counts.Resolved, name, "resolved")
		set(c.skipped, counts.PastDeadline, name, "deadline")
		set(c.skipped, counts.Replayed, name, "replay")
	}
}

func (c *collector) collectGauges(out chan<- prometheus.Metric) {
	set := func(desc *prometheus.Desc, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, labels...)
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout) //nolint:forbidigo // Collect gets no context
	defer cancel()
	stats, err := c.engine.Stats(ctx)
	if err != nil { // an invalid metric would fail the scrape of the whole service
		set(c.up, 0)
		return
	}
	set(c.up, 1)
	set(c.overdue, stats.Overdue.Seconds())
	set(c.failing, float64(stats.Failing))
	for name, open := range stats.Sagas {
		set(c.open, float64(open.Running), name, string(saga.Running))
		set(c.open, float64(open.Compensating), name, string(saga.Compensating))
		set(c.open, float64(open.Stuck), name, string(saga.Stuck))
		set(c.oldest, open.Oldest.Seconds(), name)
	}
}
