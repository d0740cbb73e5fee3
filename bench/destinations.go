package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
)

// severalDestinations is the name in --only of what measures one process whose entries all read the same backlog.
const severalDestinations = "destinations"

// Fan is one drain of a backlog to several destinations, each with a slot of its own.
type Fan struct {
	Kafka       int     `json:"kafka"`    // entries with a Kafka client of their own
	Webhooks    int     `json:"webhooks"` // entries with an endpoint of their own, which takes batches
	Round       int     `json:"round"`
	Events      int64   `json:"events"` // for each destination
	Seconds     float64 `json:"seconds"`
	PostgresCPU float64 `json:"postgres_cpu_seconds"` // of all sessions
	CPU         float64 `json:"cpu_seconds"`
	PeakRSS     int64   `json:"peak_rss_bytes"`
}

func (f Fan) name() string {
	if f.Webhooks == 0 {
		return fmt.Sprintf("%d Kafka", f.Kafka)
	}
	return fmt.Sprintf("%d Kafka, %d webhooks", f.Kafka, f.Webhooks)
}

// measureFans drains one backlog to one, two and four destinations, in turns.
func (h *harness) measureFans(ctx context.Context, o options) (err error) {
	events := int64(400_000)
	if o.quick {
		events = 40_000
	}
	h.say("writing backlog %s", severalDestinations)
	w, err := h.bed.writeBacklog(ctx, spec{name: severalDestinations, fills: mix("rows", cmp.Or(o.events, events))})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.close(ctx)) }()
	for round := 1; round <= cmp.Or(o.rounds, 3); round++ {
		for _, f := range []Fan{{Kafka: 1}, {Kafka: 2}, {Kafka: 4}, {Kafka: 2, Webhooks: 2}} {
			f.Round = round
			f.Events = w.Events
			if err := h.measureFan(ctx, w, &f); err != nil {
				return fmt.Errorf("%s: %w", f.name(), err)
			}
			h.results.Fans = append(h.results.Fans, f)
			h.say("%s, round %d: %.2f s, Postgres %.2f s, walferry %.2f s and %s MB", f.name(), round, f.Seconds, f.PostgresCPU, f.CPU, megabytes(f.PeakRSS))
		}
	}
	return nil
}

// measureFan gives each destination a topic and a copy of the backlog's slot, and fills in the figures of f.
func (h *harness) measureFan(ctx context.Context, w *wal, f *Fan) (err error) {
	var runs []run
	cleanup := context.WithoutCancel(ctx)
	defer func() {
		for _, r := range runs {
			err = errors.Join(err, w.dropSlot(ctx, r.id), r.out.remove(cleanup, r.id))
		}
		err = errors.Join(err, w.exec(cleanup, "DROP SCHEMA IF EXISTS walferry_readers CASCADE")) // or they would be readers in the next drain
	}()
	for i := range f.Kafka + f.Webhooks {
		h.runs++
		r := run{id: fmt.Sprintf("bench_%d_fan", h.runs), wal: w, events: w.Events, out: kafkaOutlet{h.bed.kafka, h.client}}
		if i >= f.Kafka {
			endpoint, stop := startEndpoint(webhookBatches)
			r.out = endpoint
			h.bed.others = append(h.bed.others, stop)
		}
		runs = append(runs, r)
		if err := errors.Join(r.out.create(ctx, r.id), w.copySlot(ctx, r.id)); err != nil {
			return err
		}
	}
	return h.drainFan(ctx, w, runs, f)
}

// drainFan runs one walferry until each destination has all events.
func (h *harness) drainFan(ctx context.Context, w *wal, runs []run, f *Fan) error {
	path := filepath.Join(h.bed.dir, runs[0].id+".yaml")
	if err := os.WriteFile(path, []byte(fanConfig(runs)), 0o600); err != nil {
		return err
	}
	if err := h.bed.initialize(ctx, path); err != nil {
		return err
	}
	idle, err := w.usage(ctx)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, h.bed.walferry, "run", "--config", path, "--adopt-slot")
	explain, err := logged(cmd, path+".log")
	if err != nil {
		return err
	}
	used, err := measure(ctx, cmd, func(ctx context.Context) (err error) {
		for _, r := range runs {
			err = errors.Join(err, awaitRecords(ctx, r, func() {}))
		}
		return err
	})
	if err := explain(err); err != nil {
		return err
	}
	for _, r := range runs {
		if records, err := r.out.count(ctx, r.id); err != nil || records != r.events {
			return errors.Join(err, fmt.Errorf("%s has %d events, want %d", r.id, records, r.events))
		}
	}
	postgres, err := w.usage(ctx)
	f.Seconds = used.elapsed.Seconds()
	f.PostgresCPU = postgres.cpu - idle.cpu
	f.CPU = used.cpu.total()
	f.PeakRSS = used.peakRSS
	return err
}

// fanConfig returns a configuration with an entry for each run, and otherwise walferry's defaults.
func fanConfig(runs []run) string {
	config := "admin: {listen: \"\"}\ndatabases:\n"
	for _, r := range runs {
		config += fmt.Sprintf("  - {name: %s, dsn: %q, slot: %[1]s, publication: %[3]s, outbox: [{table: public.outbox, topic: %[1]s}], %[4]s}\n",
			r.id, r.wal.dsn(), publication, strings.TrimSpace(r.out.walferryKeys()))
	}
	return config
}

func fanTable(fans []Fan) table {
	t := table{title: "Several destinations in one process, each with its own slot: median (min–max)", rows: [][]string{{
		"destinations", "events for each", "rounds", "elapsed s", "Postgres CPU s", "× that of one", "walferry CPU s", "highest peak RSS MB",
	}}}
	single := map[int]float64{} // Postgres' CPU for one destination, by round
	for _, f := range fans {
		if f.Kafka+f.Webhooks == 1 {
			single[f.Round] = f.PostgresCPU
		}
	}
	for _, first := range fans {
		if first.Round > 1 {
			break
		}
		var seconds, postgres, ratios, own []float64
		var peak int64
		for _, f := range fans {
			if f.name() == first.name() {
				seconds = append(seconds, f.Seconds)
				postgres = append(postgres, f.PostgresCPU)
				ratios = append(ratios, f.PostgresCPU/single[f.Round])
				own = append(own, f.CPU)
				peak = max(peak, f.PeakRSS)
			}
		}
		t.rows = append(t.rows, []string{
			first.name(), thousands(float64(first.Events)), strconv.Itoa(len(seconds)), medianAndRange(seconds), medianAndRange(postgres),
			medianAndRange(ratios), medianAndRange(own), megabytes(peak),
		})
	}
	return t
}
