package bridge

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/internal/health/monitor"
)

var (
	readersGauge     = gauge("catch_up_readers", "How many readers may decode the backlog at once; 0 while the stream is read.")
	catchUpTimeGauge = gauge("catch_up_left_seconds", "Expected time until the backlog is read. Absent unless the backlog shrinks during a catch-up.")
)

// collectCatchUp reports the gauges of a database with catch_up: auto.
func collectCatchUp(s *monitor.CatchUp, set func(gauge *prometheus.Desc, value float64, label ...string)) {
	if s == nil {
		return
	}
	set(readersGauge, float64(s.Readers))
	if s.Seconds > 0 {
		set(catchUpTimeGauge, s.Seconds)
	}
}
