package flow

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/event"
)

func TestLag(t *testing.T) {
	for name, test := range map[string]struct {
		edit func(*Sample)
		lags bool
	}{
		"a frozen walsender":          {func(*Sample) {}, true},
		"a pause":                     {func(s *Sample) { s.Own, s.Slot.Active = Own{Paused: true}, false }, true},
		"rows that wait":              {func(s *Sample) { s.Slot.ConfirmedFlush, s.Rows = 0, &Rows{Wait: true} }, true},
		"delivered and not confirmed": {func(s *Sample) { s.Own.Delivered = s.Slot.ServerLSN }, false},
		"load":                        {func(s *Sample) { s.Own.Delivered = s.Slot.ServerLSN - 100 }, false},
	} {
		var meter lagMeter
		var got Lag
		watch(1000, func(second int, s *Sample) {
			if second > 100 {
				s.Slot.ServerLSN += event.LSN(second) * 1000
				test.edit(s)
			}
			got = meter.add(s)
		})
		if test.lags && got.Since.Unix() != 100 || !test.lags && !got.Since.IsZero() || got.Longer {
			t.Errorf("%s: got %+v, want a lag since second 100: %t", name, got, test.lags)
		}
	}
}

func TestOnlyEvidenceEndsABackend(t *testing.T) {
	for name, edit := range map[string]func(*Sample){
		"the walsender of another instance": func(s *Sample) { s.Own = Own{} },
		"a walsender that works":            func(s *Sample) { s.Works = true },
	} {
		got := watch(60, func(_ int, s *Sample) { s.Slot.ServerLSN += 900 * mib; edit(s) })[12].Progress
		if got.Cure == "" || strings.Contains(got.Cure, "pg_terminate_backend") {
			t.Errorf("%s: got %+v, want other advice", name, got)
		}
	}
}
