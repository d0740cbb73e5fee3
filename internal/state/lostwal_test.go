package state

import (
	"slices"
	"testing"
	"time"
)

func TestALostRangeIsReportedForADayAfterItWasFirstFound(t *testing.T) {
	old := LostWAL{Timeline: 1, From: 10, To: 20, Found: time.Now().Add(-25 * time.Hour)}
	recent := LostWAL{Timeline: 2, From: 30, To: 40, Found: time.Now().Add(-23 * time.Hour)}
	all := LostRanges{}.With(old).With(recent).With(LostWAL{Timeline: 1, From: 10, To: 25, Found: time.Now()})
	if got := all.Recent(); !slices.Equal(got, LostRanges{recent}) || all[0].To != 25 {
		t.Errorf("got %v of %v", got, all)
	}
	for timeline := range uint32(50) {
		all = all.With(LostWAL{Timeline: timeline})
	}
	if len(all) != maxLostWAL || all[maxLostWAL-1].Timeline != 49 {
		t.Errorf("got %v, want the last ten", all)
	}
}

func TestTheStoredFormOfLostRanges(t *testing.T) {
	values := Values{"db/lost-wal/1": []byte(`[{"system_id":"7","timeline":1,"from":"0/10","to":"0/20","found":"2027-01-02T03:04:05Z"}]`)}
	want := LostRanges{{"7", 1, 0x10, 0x20, time.Date(2027, 1, 2, 3, 4, 5, 0, time.UTC)}}
	if got := LostRangesIn(values, "db"); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
