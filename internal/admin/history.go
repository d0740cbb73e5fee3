package admin

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/walferry/walferry/internal/lib/wait"
)

const (
	sampleEvery = time.Second
	maxBars     = 60
	rateOver    = 10 // number of samples over which the current event rate is averaged
	changesKept = 5
)

// steps are the times that one bar may stand for. Each divides the next. A history takes the shortest with which all of it fits into a chart.
var steps = []time.Duration{time.Second, 5 * time.Second, 10 * time.Second, 30 * time.Second, time.Minute}

// history holds one database's recent activity for the status page. It is built by sampling, so the bridge itself need not store any.
type history struct {
	mu      sync.Mutex
	periods []period // oldest first; the last is the current one
	step    int      // index in steps
	changes []change // recent state changes, newest first
	counts  []int64  // number of events that this instance had published at each recent sample
}

// period holds the statistics for one bar in each chart.
type period struct {
	Start   time.Time
	Samples int
	Events  float64 // that the broker has acknowledged
	Behind  float64 // maximum lag, in seconds
	WAL     int64   // the most bytes that the slots have kept
	Bad     bool    // the bridge was unhealthy at some point
}

func (p period) rate() float64 { return p.Events / (float64(p.Samples) * sampleEvery.Seconds()) }

// change records a change of a bridge's state.
type change struct {
	At            time.Time
	Words, Reason string
}

// watch periodically samples each bridge's status into past, until ctx is done.
func watch(ctx context.Context, views func() []view, past *histories) {
	for {
		all := views()
		for _, s := range all {
			past.of(s.Database).add(s, time.Now())
		}
		past.keep(all)
		select {
		case <-ctx.Done():
			return
		case <-wait.Next(sampleEvery):
		}
	}
}

// add updates the state changes, event counts and statistics with s, sampled at now.
func (h *history) add(s view, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	mood, text := words(s.Status)
	if len(h.changes) == 0 || h.changes[0].Words != text {
		h.changes = append([]change{{now, text, why(s.Status)}}, h.changes[:min(len(h.changes), changesKept-1)]...)
	}
	sample := period{Start: now, Samples: 1, Behind: s.Behind, WAL: s.kept(), Bad: mood == "bad"}
	if s.Remote != nil {
		sample.Events = s.Remote.Rate * sampleEvery.Seconds()
	} else if n := len(h.counts); n > 0 {
		sample.Events = float64(max(0, s.ownEvents-h.counts[n-1]))
	}
	h.counts = append(h.counts[max(0, len(h.counts)-rateOver):], s.ownEvents)
	h.merge(sample)
	tooOld := func(p period) bool { return now.Sub(p.Start) >= maxBars*steps[h.step] }
	for tooOld(h.periods[0]) && h.step < len(steps)-1 {
		finer := h.periods
		h.periods, h.step = nil, h.step+1
		for _, p := range finer {
			h.merge(p)
		}
	}
	h.periods = slices.DeleteFunc(h.periods, tooOld)
}

// merge adds p to the last period, or begins the next with it.
func (h *history) merge(p period) {
	p.Start = p.Start.Truncate(steps[h.step])
	n := len(h.periods)
	if n == 0 || p.Start.After(h.periods[n-1].Start) {
		h.periods = append(h.periods, p)
		return
	}
	last := &h.periods[n-1]
	*last = period{last.Start, last.Samples + p.Samples, last.Events + p.Events, max(last.Behind, p.Behind), max(last.WAL, p.WAL), last.Bad || p.Bad}
}

// rate returns the average number of events per second over the most recent samples.
func (h *history) rate() float64 {
	n := len(h.counts)
	if n < 2 {
		return 0
	}
	return float64(max(0, h.counts[n-1]-h.counts[0])) / (float64(n-1) * sampleEvery.Seconds())
}
