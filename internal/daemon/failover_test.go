package daemon

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

func TestAnUncheckedServerStaysUnsafeForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewRegistry()
		w := failoverWatch{gauge: newFailoverGauge(registry)}
		unsafe := map[string]string{"replicas": "lacks slot"}
		for i, c := range []struct {
			after time.Duration
			risks map[string]string
			gauge string
			every time.Duration
		}{
			{0, unsafe, "1", unsafeEvery},
			{4 * time.Minute, nil, "1", unsafeEvery},
			{time.Minute, nil, "", recentEvery},
			{time.Minute, unsafe, "1", unsafeEvery},
			{time.Minute, map[string]string{"replicas": ""}, "0", recentEvery},
			{time.Minute, nil, "", recentEvery},
		} {
			<-time.After(c.after)
			w.show(c.risks)
			families, err := registry.Gather()
			if err != nil {
				t.Fatal(err)
			}
			got := ""
			for _, family := range families {
				got = fmt.Sprint(family.GetMetric()[0].GetGauge().GetValue())
			}
			if got != c.gauge || w.every != c.every {
				t.Errorf("check %d: got %q and a pause of %s, want %q and %s", i, got, w.every, c.gauge, c.every)
			}
		}
	})
}
