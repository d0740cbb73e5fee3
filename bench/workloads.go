package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	allWorkloads  = "workloads" // in --only
	usualWorkload = "keys"      // the others are compared with it
	kafkaName     = "kafka"
	// kafkaTopics takes the place of a topic for each key, because each topic costs Kafka a partition.
	kafkaTopics = 1000
	near, far   = time.Millisecond, 30 * time.Millisecond
)

// workload is a way to spread the events of one transaction. The zero value has 10,000 keys and one topic, and its broker is near.
type workload struct {
	name                 string
	busy                 int  // one key has one of so many events
	topics               bool // each key has a topic
	missing              bool // Kafka's topics do not exist yet
	tables, databases    int  // each database has a transaction of its own
	toBroker, toPostgres time.Duration
}

func workloads() []workload {
	return []workload{
		{name: usualWorkload},
		{name: "topics", topics: true},
		{name: "busykey", busy: 5},
		{name: "onekey", busy: 1},
		{name: "tables", tables: 100},
		{name: "databases", databases: 10},
		{name: "farbroker", toBroker: far},
		{name: "farpostgres", toPostgres: far},
		{name: "newtopics", topics: true, missing: true},
	}
}

func workloadNames() (names []string) {
	for _, w := range workloads() {
		names = append(names, w.name)
	}
	return names
}

// cell is a contestant with a workload on a broker, in a round. Round 0 warms the broker up.
type cell struct {
	workload
	broker, contestant string
	round              int
}

func (c cell) String() string {
	return fmt.Sprintf("%-8s %-11s round %d  %-8s", c.broker, c.name, c.round, c.contestant)
}

// selection returns the chosen names, or all if none is chosen.
func selection(flag string, chosen, all []string) ([]string, error) {
	for _, name := range chosen {
		if !slices.Contains(all, name) {
			return nil, fmt.Errorf("--%s %s: the workloads have only %s", flag, name, strings.Join(all, ", "))
		}
	}
	if len(chosen) == 0 {
		return all, nil
	}
	return chosen, nil
}

// planCells returns the runs that the flags ask for, in their order. Those that create topics come last, because they leave Kafka slower.
func planCells(o options) ([]cell, error) {
	if !slices.Contains(o.only, allWorkloads) {
		return nil, nil
	}
	present := slices.DeleteFunc([]string{walferry, baseBuild, debezium}, func(name string) bool {
		return name == baseBuild && o.base == "" || name == debezium && !o.peers
	})
	brokers, brokerErr := selection("brokers", o.brokers, []string{kafkaName, natsName, rabbitMQ})
	names, nameErr := selection("workloads", o.workloads, workloadNames())
	contestants, err := selection("contestants", o.contestants, present)
	var cells, last []cell
	for _, broker := range brokers {
		cells = append(cells, cell{workloads()[0], broker, walferry, 0})
		for round := 1; round <= cmp.Or(o.rounds, 3); round++ {
			start := len(cells)
			for _, w := range workloads() {
				for _, who := range contestants {
					switch c := (cell{w, broker, who, round}); {
					case !slices.Contains(names, w.name), w.missing && broker != kafkaName:
					case w.databases > 1 && who == debezium: // a server reads one database
					case w.missing:
						last = append(last, c)
					default:
						cells = append(cells, c)
					}
				}
			}
			if round%2 == 0 {
				slices.Reverse(cells[start:])
			}
		}
	}
	return append(cells, last...), errors.Join(brokerErr, nameErr, err)
}

// Burst is one workload, which is committed while its contestant runs.
type Burst struct {
	Broker     string  `json:"broker"`
	Workload   string  `json:"workload"`
	Contestant string  `json:"contestant"`
	Round      int     `json:"round"`
	Events     int64   `json:"events"`
	Topics     int     `json:"new_topics,omitempty"` // that have to be created, by the first events
	Delivered  int64   `json:"delivered"`            // less than Events if --limit has ended the run
	Seconds    float64 `json:"seconds"`              // from the commit until the broker had Delivered events
	Start      float64 `json:"start_seconds"`        // from the start of the process until the broker had an earlier event
	RoundTrip  float64 `json:"round_trip_ms"`        // of the longer delay, as measured just before
	CPU        float64 `json:"cpu_seconds"`          // of the contestant, with its start
	BrokerCPU  float64 `json:"broker_cpu_seconds"`   // within Seconds
	PeakRSS    int64   `json:"peak_rss_bytes"`
}

func (b Burst) rate() float64 { return float64(b.Delivered) / b.Seconds }

// whole returns the seconds that all events take at that rate. Once all new topics exist, the other events take next to no time.
func (b Burst) whole() float64 {
	if b.Topics > 0 {
		return max(b.Seconds, float64(b.Topics)/b.rate())
	}
	return float64(b.Events) / b.rate()
}

func (b Burst) withStart() float64 { return b.Start + b.whole() }

func (b Burst) row() [3]string { return [...]string{b.Broker, b.Workload, b.Contestant} }

func (h *harness) measureWorkloads(ctx context.Context, cells []cell, o options) (err error) {
	pg, err := startPostgres(ctx, false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, pg.Close()) }()
	for _, c := range cells {
		if h.tools.available(c.contestant) != nil || ctx.Err() != nil {
			continue
		}
		h.attempt(ctx, c.String(), func() error {
			h.runs++
			t := &workloadTrial{cell: c, h: h, pg: pg, id: fmt.Sprint("bench_", h.runs), events: cmp.Or(o.events, 20_000), limit: o.limit}
			b, err := t.run(ctx)
			if err == nil && c.round > 0 {
				h.results.Bursts = append(h.results.Bursts, b)
				h.say("%v %6d events in %5.2f s  start %5.2f s  %s MB", c, b.Delivered, b.Seconds, b.Start, megabytes(b.PeakRSS))
			}
			return err
		})
	}
	return nil
}

func workloadTable(bursts []Burst) table {
	t := table{title: "Workloads: median (min–max); ~ is projected from a run that --limit has ended", rows: [][]string{{
		"broker", "workload", "contestant", "rounds", "round trip ms", "events/s", "seconds", "× keys", "× walferry",
		"start s", "with start, × keys", "peak RSS MB", "CPU s, with start", "broker CPU s",
	}}}
	var seen [][3]string
	for _, b := range bursts {
		if !slices.Contains(seen, b.row()) {
			seen, t.rows = append(seen, b.row()), append(t.rows, workloadRow(bursts, b))
		}
	}
	return t
}

// workloadRow sums up the bursts that are like first. Ratios are taken within a round.
func workloadRow(all []Burst, first Burst) []string {
	own := slices.DeleteFunc(slices.Clone(all), func(b Burst) bool { return b.row() != first.row() })
	var trips, rates, seconds, starts, cpu, brokerCPU []float64
	mark, peak := "", int64(0)
	for _, b := range own {
		trips, rates, seconds, starts = append(trips, b.RoundTrip), append(rates, b.rate()), append(seconds, b.whole()), append(starts, b.Start)
		peak, cpu, brokerCPU = max(peak, b.PeakRSS), append(cpu, b.CPU), append(brokerCPU, b.BrokerCPU)
		if b.Delivered < b.Events {
			mark = "~"
		}
	}
	ratio := func(workload, contestant string, figure func(Burst) float64) string {
		var found []float64
		for _, a := range own {
			for _, b := range all {
				if b != a && b.Round == a.Round && b.row() == [...]string{a.Broker, workload, contestant} {
					found = append(found, figure(a)/figure(b))
				}
			}
		}
		return medianAndRange(found)
	}
	return []string{
		first.Broker, first.Workload, first.Contestant, strconv.Itoa(len(own)), fmt.Sprintf("%.2f", seriesOf(trips).median), thousands(seriesOf(rates).median),
		mark + medianAndRange(seconds), ratio(usualWorkload, first.Contestant, Burst.whole), ratio(first.Workload, walferry, Burst.whole),
		fmt.Sprintf("%.2f", seriesOf(starts).median), ratio(usualWorkload, first.Contestant, Burst.withStart), megabytes(peak),
		fmt.Sprintf("%.2f", seriesOf(cpu).median), fmt.Sprintf("%.2f", seriesOf(brokerCPU).median),
	}
}
