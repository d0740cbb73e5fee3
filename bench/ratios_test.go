package main

import (
	"slices"
	"strings"
	"testing"
)

// Each ratio is that of one round. A round in which only one of the two ran has none.
func TestRatioTables(t *testing.T) {
	r := &Results{Backlogs: []Backlog{{Name: jsonbForm, Events: 1e6}, {Name: jsonForm, Events: 1e6}, {Name: "unrelated"}}}
	r.Drains = slices.Concat(
		drainsOf(jsonbForm, baseBuild, 4, 100e3, 50e3, 200e3),
		drainsOf(jsonbForm, walferry, 4, 110e3),
		drainsOf(jsonForm, walferry, 3, 300e3, 100e3, 180e3, 900e3),
		drainsOf(jsonForm, debezium, 60, 50e3),
		drainsOf("unrelated", walferry, 1, 1), drainsOf("unrelated", baseBuild, 1, 1),
	)
	latencies := []Latency{
		{Contestant: baseBuild, Rate: 1000, Round: 1, P50: 2, P90: 4, P99: 10},
		{Contestant: walferry, Rate: 1000, Round: 1, P50: 1, P90: 4, P99: 20},
		{Contestant: walferry, Rate: 1000, Round: 2},
		{Contestant: walferry, Rate: 1000, Round: 1, Draining: true},
		{Contestant: direct, Rate: 1000, Round: 1},
	}
	var got []string
	for _, row := range slices.Concat(ratioTable(r).rows[1:], latencyRatioTable(latencies).rows[1:]) {
		got = append(got, strings.Join(row, "|"))
	}
	if want := []string{
		"walferry on jsonb|base on jsonb|1|1.10 (1.10–1.10)|1.00 (1.00–1.00)|1.00 (1.00–1.00)|1.00 (1.00–1.00)",
		"walferry on json|base on jsonb|3|2.00 (0.90–3.00)|0.75 (0.75–0.75)|0.80 (0.75–0.83)|1.00 (1.00–1.00)",
		"walferry on json|debezium on json|1|6.00 (6.00–6.00)|0.05 (0.05–0.05)|0.05 (0.05–0.05)|1.01 (1.01–1.01)",
		"1000|1|0.50 (0.50–0.50)|1.00 (1.00–1.00)|2.00 (2.00–2.00)",
	}; !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}
