package daemon

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/event"
)

func TestALeftoverSlotHasAValueWhileItDoesNotMove(t *testing.T) {
	registry := prometheus.NewRegistry()
	w := leftoverWatch{gauge: newLeftoverGauge(registry), database: "shop"}
	at := func(lsn event.LSN) []readers.Leftover {
		return []readers.Leftover{{Slots: []string{"partner"}, Confirmed: lsn}}
	}
	for i, check := range []struct {
		found []readers.Leftover
		want  int
	}{{at(1), 1}, {at(1), 1}, {at(2), 0}, {at(2), 1}, {nil, 0}} {
		w.show(check.found)
		if got, err := registry.Gather(); err != nil || len(got) != check.want {
			t.Errorf("check %d: got %v, %v, want %d metrics", i, got, err, check.want)
		}
	}
}
