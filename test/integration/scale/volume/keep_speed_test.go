//go:build speed

package volume

import (
	"flag"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	minutes         = flag.Int("minutes", 10, "how long keep runs under load")
	plainRate       = flag.Int("plain-rate", 3000, "events a second into the table without partitions")
	partitionedRate = flag.Int("partitioned-rate", 20_000, "events a second into the table with a partition for each minute")
)

// oldest selects the age of the oldest row, in seconds.
const oldest = `SELECT coalesce(extract(epoch FROM now() - (SELECT walferry_order FROM outbox ORDER BY id LIMIT 1)), 0)::int`

// TestKeepUnderLoad shows whether the option keep deletes rows as fast as they arrive. If so, the age of the oldest row
// stops growing.
func TestKeepUnderLoad(t *testing.T) {
	t.Run("plain", func(t *testing.T) { measureKeep(t, nil, *plainRate) })
	t.Run("partitioned", func(t *testing.T) { measureKeep(t, eachMinute(), *partitionedRate) })
	t.Run("command", measureScheduledPrune)
}

func eachMinute() []time.Time { return boundsOf(0, time.Duration(*minutes+5)*time.Minute, time.Minute) }

// measureScheduledPrune runs the command instead of the option, whenever a partition has expired.
func measureScheduledPrune(t *testing.T) {
	s := newBusyShop(t, eachMinute(), site.Keys{})
	bridge := s.Run()
	bridge.AwaitState("streaming")
	stop := s.write(*partitionedRate)
	for minute := range *minutes {
		<-time.After(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute)))
		s.seconds([]string{"prune", "--keep", "1m"})
		t.Logf("minute %d: the oldest row's age in seconds is %d", minute+1, number(s.Site, oldest))
	}
	t.Logf("%.0f events a second", stop())
	bridge.AwaitState("streaming", "unsent_rows:0")
}

func measureKeep(t *testing.T, bounds []time.Time, rate int) {
	s := newBusyShop(t, bounds, site.Keys{Database: "keep: 1m"})
	bridge := s.Run()
	bridge.AwaitState("streaming")
	stop := s.write(rate)
	ticker := time.NewTicker(5 * time.Second)
	defer ticker.Stop()
	for minute := range *minutes {
		var ages []int64
		for range 12 {
			<-ticker.C
			ages = append(ages, number(s.Site, oldest))
		}
		t.Logf("minute %d: the oldest row's age in seconds is %v", minute+1, ages)
	}
	t.Logf("%.0f events a second; run has needed %.0f MB", stop(), peakMB(bridge))
	bridge.AwaitState("streaming", "unsent_rows:0", "pruned:")
	for line := range strings.Lines(bridge.Output()) {
		if strings.Contains(line, "prune") {
			t.Log(strings.TrimSpace(line))
		}
	}
}
