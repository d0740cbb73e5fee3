package daemon

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/reconcile"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/reference"
)

// metricRows is a prometheus.Registerer that collects a row of a table for each metric. A scrape would lack those that have no value yet.
type metricRows struct {
	prometheus.Registerer
	rows []string
}

func (m *metricRows) MustRegister(collectors ...prometheus.Collector) {
	fields := regexp.MustCompile(`fqName: "(\w+)", help: "(.*?)", .*constLabels: \{(.*)\}, variableLabels: \{(.*)\}\}`)
	for _, collector := range collectors {
		kind := "gauge"
		switch collector.(type) {
		case *prometheus.CounterVec:
			kind = "counter"
		case *prometheus.HistogramVec:
			kind = "histogram"
		}
		descriptions := make(chan *prometheus.Desc)
		go func() {
			collector.Describe(descriptions)
			close(descriptions)
		}()
		for description := range descriptions {
			f := fields.FindStringSubmatch(description.String())
			labels := strings.NewReplacer(`=""`, "", ",", ", ").Replace(f[3] + f[4])
			m.rows = append(m.rows, fmt.Sprintf("| `%s` | %s | %s | %s |\n", f[1], kind, labels, reference.Escape(f[2])))
		}
	}
}

func TestReference(t *testing.T) {
	d, err := Open(t.Context(), &config.Config{}, Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	var m metricRows
	bridge.NewMetrics(&m, "", "")
	newReloadMetrics(&m)
	newUpkeepGauges(&m)
	newRecoveryGauges(&m)
	slices.Sort(m.rows)

	var states []string
	for _, state := range monitor.States {
		states = append(states, "`"+string(state)+"`")
	}
	reference.Check(t, "metrics.md", "Edit the help of the metrics in the code instead.", "# Metrics\n\n## walferry run\n\n"+
		"Each instance serves these metrics at `/metrics`, with those of the Go runtime. A gauge is absent while its value is unknown or does not apply.\n\n"+
		"| Metric | Type | Labels | Description |\n|---|---|---|---|\n"+strings.Join(m.rows, "")+
		"\nThe states are "+strings.Join(states, ", ")+".\n"+
		"The guides explain the [verdicts](../guides/on-call.md) and the [sides](../runbooks.md#walferrystalled).\n\n"+
		"## walferry reconcile\n\nWith `--metrics`, the command writes these gauges to a file. Each has the label `database`.\n\n"+
		"| Metric | Description |\n|---|---|\n"+reconcileRows(t))
}

func reconcileRows(t *testing.T) (rows string) {
	path := filepath.Join(t.TempDir(), "metrics")
	if err := reconcile.WriteMetrics(path, []*reconcile.Result{{Database: "shop"}}, map[string]float64{"shop": 1}); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range regexp.MustCompile(`# HELP (\w+) (.*)`).FindAllStringSubmatch(string(text), -1) {
		rows += fmt.Sprintf("| `%s` | %s |\n", f[1], strings.Replace(f[2], ", of the last `walferry reconcile`", "", 1))
	}
	return rows
}
