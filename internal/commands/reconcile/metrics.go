package reconcile

import "github.com/prometheus/client_golang/prometheus"

// WriteMetrics atomically replaces the file at path with the results, in the Prometheus text format. success is 1 for
// each database whose tables could be compared with the topics, and 0 for the others.
func WriteMetrics(path string, results []*Result, success map[string]float64) error {
	registry := prometheus.NewRegistry()
	of := func(name, help string) *prometheus.GaugeVec {
		g := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "walferry_reconcile_" + name, Help: help + ", of the last `walferry reconcile`."}, []string{"database"})
		registry.MustRegister(g)
		return g
	}
	compared := of("success", "Whether the database could be compared, 1 or 0")
	for database, is := range success {
		compared.WithLabelValues(database).Set(is)
	}
	gauge := func(name, help string, value func(*Result) int64) {
		g := of(name, help)
		for _, r := range results {
			g.WithLabelValues(r.Database).Set(float64(value(r)))
		}
	}
	gauge("rows", "Rows of the outbox tables", func(r *Result) int64 { return r.Total.Rows })
	gauge("records", "Records of the topics that rows go to", func(r *Result) int64 { return r.Total.Records })
	gauge("missing", "Rows without a record that were not repaired", func(r *Result) int64 { return r.Total.Missing - r.Total.Repaired })
	gauge("duplicated", "Duplicate records", func(r *Result) int64 { return r.Total.Duplicated })
	gauge("different", "Records that differ from their row", func(r *Result) int64 { return r.Total.Different })
	gauge("updated", "Rows that were updated after they were sent", func(r *Result) int64 { return r.Total.Updated })
	gauge("out_of_order", "Events in the wrong order within their key", func(r *Result) int64 { return r.Total.OutOfOrder })
	gauge("unknown", "Rows without a record, which may have expired", func(r *Result) int64 { return r.Total.Unknown })
	gauge("undelivered", "Rows that are open dead letters, are parked, or cannot be published", func(r *Result) int64 { return r.Total.Undelivered() })
	gauge("late", "Events that a command has delivered out of the order of their key", func(r *Result) int64 { return r.Total.Late })
	gauge("agree", "Whether every row is accounted for, 1 or 0", func(r *Result) int64 {
		if r.Agree {
			return 1
		}
		return 0
	})
	gauge("repaired", "Missing rows that were published", func(r *Result) int64 { return r.Total.Repaired })
	gauge("timestamp_seconds", "When the tables were read, in seconds since the Unix epoch", func(r *Result) int64 { return r.Time.Unix() })
	return prometheus.WriteToTextfile(path, registry)
}
