package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// harness measures everything on one testbed.
type harness struct {
	bed         *testbed
	tools       tools
	contestants map[string]contestant
	client      *kgo.Client       // for topics and offsets
	outlets     map[string]outlet // the other brokers that run
	results     *Results
	out         io.Writer
	began       time.Time
	runs        int // so far, for names
}

// benchmark measures what o asks for, says how it goes, and writes the report.
func benchmark(ctx context.Context, o options, out io.Writer) (err error) {
	experiments, err := plan(o)
	if err != nil {
		return err
	}
	cells, err := planCells(o)
	if err != nil {
		return err
	}
	steady, err := planSteady(o)
	if err != nil {
		return err
	}
	h := &harness{contestants: contestants(), outlets: map[string]outlet{}, out: out, began: time.Now()}
	h.results = &Results{Commit: commitOf(ctx), Time: h.began.UTC(), Quick: o.quick}
	h.findTools(ctx, o)
	h.say("starting Kafka")
	if h.bed, err = newTestbed(ctx, o.walferry); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, h.bed.close()) }()
	if err := h.connect(); err != nil {
		return err
	}
	defer h.client.Close()
	if h.results.Machine, err = h.machine(ctx); err != nil {
		return err
	}
	h.say("%s", describeMachine(h.results.Machine))
	if o.base != "" {
		if err := h.findBase(ctx, o.base); err != nil {
			return err
		}
	}
	if o.profile != "" {
		if err := h.bed.buildProfiled(ctx, o.profile); err != nil {
			return err
		}
	}
	if err := h.measureAll(ctx, experiments, cells, steady, o); err != nil {
		return err
	}
	if cores := othersCores(h.results.Drains); cores > quiet {
		h.note(fmt.Sprintf("the machine was not quiet: others used %.1f cores beside the median drain, so these numbers say little", cores))
	}
	if err := h.report(o.out); err != nil {
		return err
	}
	if n := len(h.results.Failures); n > 0 {
		return fmt.Errorf("%d runs failed, see above", n)
	}
	return nil
}

// measureAll runs the experiments, and then measures the latency.
func (h *harness) measureAll(ctx context.Context, experiments []experiment, cells []cell, steady []steadyBlock, o options) error {
	warmups := 10 // the broker's JVM compiles for about as many drains
	if o.quick {
		warmups = 5
	}
	for _, e := range experiments {
		if err := h.runExperiment(ctx, e, warmups); err != nil {
			return err
		}
		warmups = 0
	}
	if o.latency && (o.wants(latencyExperiment) || o.wants(latencyPair)) {
		h.attempt(ctx, latencyExperiment, func() error {
			var err error
			h.results.Latencies, err = measureLatency(ctx, h.bed, newLatencyPlan(o), func(line string) { h.say("%s", line) })
			return err
		})
	}
	if o.wants(severalDestinations) {
		h.attempt(ctx, severalDestinations, func() error { return h.measureFans(ctx, o) })
	}
	if slices.Contains(o.only, latencyPoll) {
		h.attempt(ctx, latencyPoll, func() error { return h.measurePollLatency(ctx, o) })
	}
	if slices.Contains(o.only, auditCost) {
		h.attempt(ctx, auditCost, func() error { return h.measureAudits(ctx, o) })
	}
	if slices.Contains(o.only, pollCost) {
		h.attempt(ctx, pollCost, func() error { return h.measurePollCosts(ctx, o) })
	}
	h.measureSteady(ctx, steady)
	if len(cells) > 0 {
		h.attempt(ctx, allWorkloads, func() error { return h.measureWorkloads(ctx, cells, o) })
	}
	return context.Cause(ctx)
}

// wants reports whether --only allows it.
func (o options) wants(name string) bool {
	return len(o.only) == 0 || slices.Contains(o.only, name)
}

// attempt does what may fail without ending the benchmark.
func (h *harness) attempt(ctx context.Context, what string, do func() error) {
	if err := do(); err != nil && ctx.Err() == nil {
		failure := fmt.Sprintf("%s: %v", what, err)
		h.results.Failures = append(h.results.Failures, failure)
		h.say("FAILED %s", failure)
	}
}

// runExperiment writes the backlogs and drains them round after round. The first warmups drains are not recorded.
func (h *harness) runExperiment(ctx context.Context, e experiment, warmups int) (err error) {
	wals := map[string]*wal{}
	defer func() {
		for _, w := range wals {
			err = errors.Join(err, w.close(ctx))
		}
	}()
	for _, s := range e.backlogs {
		h.say("writing backlog %s", s.name)
		w, err := h.bed.writeBacklog(ctx, s)
		if err != nil {
			return err
		}
		wals[s.name] = w
		h.results.Backlogs = append(h.results.Backlogs, w.Backlog)
		h.say("backlog %s: %d events, payloads of %d bytes, %d MB of WAL", w.Name, w.Events, w.Payload, w.WALBytes/1e6)
	}
	publishers := slices.DeleteFunc(e.turns(1), func(t turn) bool {
		c := h.contestants[t.contestant]
		return !c.publishes || c.peer || c.to != "" || c.share != 0
	})
	for i := 0; i < warmups && len(publishers) > 0; i++ {
		t := publishers[i%len(publishers)]
		h.attempt(ctx, "warm-up of "+t.String(), func() error { _, err := h.drain(ctx, wals[t.backlog], t.contestant, 0); return err })
	}
	for round := 1; round <= e.rounds; round++ {
		for _, t := range e.turns(round) {
			if h.tools.available(t.contestant) != nil {
				continue
			}
			h.attempt(ctx, fmt.Sprintf("%s, round %d", t, round), func() error {
				d, err := h.drain(ctx, wals[t.backlog], t.contestant, round)
				if err == nil {
					h.results.Drains = append(h.results.Drains, d)
					h.say("%s", describeDrain(d))
				}
				return err
			})
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
		}
	}
	return nil
}

// findTools looks for the programs of others, and notes which are missing.
func (h *harness) findTools(ctx context.Context, o options) {
	h.tools.recvlogical = findRecvlogical()
	if err := h.tools.available(recvlogical); err != nil {
		h.note(err.Error())
	}
	if !o.peers {
		return
	}
	var err error
	if h.tools.debezium, err = findDebezium(ctx, o.cache, h.say); err != nil {
		h.note(fmt.Sprintf("debezium: not measured: %v", err))
	}
}

// quiet is how many cores others may use: Postgres' other processes and the harness need some.
const quiet = 0.25

// othersCores returns how many cores others used during the median drain.
func othersCores(drains []Drain) float64 {
	var cores []float64
	for _, d := range drains {
		cores = append(cores, d.OtherCPU/d.Seconds)
	}
	return seriesOf(cores).median
}

func (h *harness) note(text string) {
	h.results.Notes = append(h.results.Notes, text)
	h.say("NOTE   %s", text)
}

func (h *harness) connect() (err error) {
	h.client, err = kgo.NewClient(kgo.SeedBrokers(h.bed.kafka.Addr()), kgo.MetadataMinAge(50*time.Millisecond))
	return err
}

// say writes a line about how it goes.
func (h *harness) say(format string, args ...any) {
	since := time.Since(h.began)
	_, _ = fmt.Fprintf(h.out, "%2d:%02d  %s\n", int(since.Minutes()), int(since.Seconds())%60, fmt.Sprintf(format, args...))
}

// describeDrain is a line about a run.
func describeDrain(d Drain) string {
	line := fmt.Sprintf("%-9s round %d  %-17s %6.2f s", d.Backlog, d.Round, d.Contestant, d.Seconds)
	if d.Events > 0 {
		line += fmt.Sprintf("  %8s events/s  %5.2f µs CPU/event", thousands(d.rate()), d.cpuPerEvent())
	} else {
		line += fmt.Sprintf("  %.2f s CPU", d.User+d.Sys)
	}
	return line + fmt.Sprintf("  %4.0f MB  walsender %.2f+%.2f s  Postgres %.2f s  broker %.2f s  others %.2f s",
		float64(d.PeakRSS)/1e6, d.WalsenderUser, d.WalsenderSys, d.PostgresCPU, d.BrokerCPU, d.OtherCPU)
}
