package admin

import (
	"context"
	"sync"
	"time"

	"github.com/walferry/walferry/bridge"
)

const (
	sampleEvery = time.Second
	minutes     = 60 // number of minutes that a chart shows
	rateOver    = 10 // number of samples over which the current event rate is averaged
	changesKept = 5
)

// history holds one database's recent activity for the status page. It is built by sampling, so the bridge itself need not store any.
type history struct {
	mu      sync.Mutex
	minutes []minute // per-minute statistics, oldest first; the last is the current minute
	changes []change // recent state changes, newest first
	counts  []int64  // total number of acknowledged events at each recent sample
}

// minute holds one minute's statistics, shown as one bar in each chart.
type minute struct {
	Start  time.Time
	Events int64   // number of events that the broker acknowledged in this minute
	Behind float64 // maximum lag in this minute, in seconds
	WAL    int64   // the most bytes that the slot has kept in this minute
	Bad    bool    // the bridge was unhealthy at some point in this minute
}

// change records a change of a bridge's state.
type change struct {
	At            time.Time
	Words, Reason string
}

// watch periodically samples each bridge's status into past, until ctx is done.
func watch(ctx context.Context, statuses func() []bridge.Status, past *histories) {
	tick := time.NewTicker(sampleEvery)
	defer tick.Stop()
	for {
		all := statuses()
		for _, s := range all {
			past.of(s.Database).add(s, time.Now())
		}
		past.keep(all)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// add updates the state changes, event counts and per-minute statistics with status s, sampled at now.
func (h *history) add(s bridge.Status, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	mood, text := words(s)
	if len(h.changes) == 0 || h.changes[0].Words != text {
		h.changes = append([]change{{now, text, why(s)}}, h.changes[:min(len(h.changes), changesKept-1)]...)
	}
	published := int64(0)
	if n := len(h.counts); n > 0 {
		published = max(0, s.Events-h.counts[n-1])
	}
	h.counts = append(h.counts[max(0, len(h.counts)-rateOver):], s.Events)

	start := now.Truncate(time.Minute)
	if n := len(h.minutes); n == 0 || !h.minutes[n-1].Start.Equal(start) {
		h.minutes = append(h.minutes[max(0, n-minutes+1):], minute{Start: start})
	}
	m := &h.minutes[len(h.minutes)-1]
	m.Events += published
	m.Behind = max(m.Behind, s.Behind)
	m.WAL = max(m.WAL, s.RestartLag)
	m.Bad = m.Bad || mood == "bad"
}

// rate returns the average number of events per second over the most recent samples.
func (h *history) rate() float64 {
	n := len(h.counts)
	if n < 2 {
		return 0
	}
	return float64(max(0, h.counts[n-1]-h.counts[0])) / (float64(n-1) * sampleEvery.Seconds())
}
