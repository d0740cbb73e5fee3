package main

import (
	"strings"
	"testing"
)

// drainsOf returns drains of a million events at these rates, each with so many µs of CPU per event.
func drainsOf(backlog, contestant string, cpu float64, rates ...float64) []Drain {
	var drains []Drain
	for i, rate := range rates {
		drains = append(drains, Drain{
			Backlog: backlog, Contestant: contestant, Round: i + 1, Events: 1_000_000, Seconds: 1_000_000 / rate,
			User: cpu * 0.75, Sys: cpu * 0.25, PeakRSS: int64(40e6 + rate), WalsenderSys: cpu + float64(i),
		})
	}
	return drains
}

func TestSummarizeDrains(t *testing.T) {
	drains := drainsOf("a", "x", 2, 100, 400, 200)
	drains = append(drains, drainsOf("a", "y", 4, 10, 20)...)
	drains[1].WalsenderUser, drains[1].BrokerCPU = 3, 5
	all := summarizeDrains(drains)
	if len(all) != 2 {
		t.Fatalf("got %d summaries, want 2", len(all))
	}
	x := all[0]
	if x.rate.median != 200 || x.rate.least != 100 || x.rate.most != 400 || x.runs != 3 {
		t.Errorf("got %+v", x)
	}
	if x.peakRSS != 40e6+400 || x.cpu.median != 2 || x.totalCPU.median != 2 {
		t.Errorf("got %+v", x)
	}
	if x.senderUser != 0 || x.broker != 0 { // medians
		t.Errorf("walsender %.1f µs, broker %.1f s, want the medians, 0", x.senderUser, x.broker)
	}
	if y := all[1]; y.contestant != "y" || y.rate.median < 14.999 || y.rate.median > 15.001 {
		t.Errorf("got %+v, want the median of two rounds between them", y)
	}
}

func TestTables(t *testing.T) {
	r := &Results{
		Backlogs:  []Backlog{{Name: "unrelated", WALBytes: 4_000e6}, {Name: jsonForm, Events: 1_000_000}},
		Latencies: []Latency{{Contestant: walferry, Rate: 3000, P50: 2.2, P99: 15, Cores: 1.5}},
	}
	for _, drains := range [][]Drain{
		drainsOf(jsonForm, recvlogical, 1, 99e3, 100e3, 101e3),
		drainsOf(jsonForm, plainReader, 1, 80e3, 90e3, 95e3),
		drainsOf(jsonForm, coalescer, 1, 100e3, 190e3, 200e3),
		drainsOf(jsonForm, walferry, 2.9, 160e3, 180e3, 170e3, 180e3, 190e3, 180e3, 180e3, 180e3),
		{{Backlog: "unrelated", Contestant: walferry, Seconds: 20, User: 0.5, Sys: 0.3}},
	} {
		r.Drains = append(r.Drains, drains...)
	}
	tables := tablesOf(r)
	if len(tables) != 3 {
		t.Fatalf("got %d tables, want drains, costs and latencies", len(tables))
	}
	var text strings.Builder
	if err := printTables(&text, tables); err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{
		"json pg_recvlogical 3 100,000 99,000–101,000 1.02 1.02 0.50 1.00 40.1 2.00 (0.00) 3.00 0.00",
		"json walferry 8 180,000 160,000–190,000 1.19 1.02 0.90 2.90 40.2 6.40 (0.00) 3.41 0.00",
		"unrelated 4000 1 20.0 0.80 0.0",
		"3000 walferry 1 2.20 0.00 15.00 0.00 0.00 1.50",
	} {
		if !strings.Contains(strings.Join(strings.Fields(text.String()), " "), line) {
			t.Errorf("want a line %q in:\n%s", line, &text)
		}
	}
}

func TestThousands(t *testing.T) {
	for n, want := range map[float64]string{0: "0", 999.6: "1,000", 12345.4: "12,345", 1e6: "1,000,000", 123456: "123,456"} {
		if got := thousands(n); got != want {
			t.Errorf("thousands(%v): got %s, want %s", n, got, want)
		}
	}
}
