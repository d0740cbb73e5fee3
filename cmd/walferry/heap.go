package main

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"slices"

	"github.com/walferry/walferry/internal/config"
)

// growth is how much the heap may grow before the garbage collector runs.
type growth struct {
	percent int
	atLeast uint64 // bytes
}

// usualGrowth is half of Go's default. The heap holds mostly events in flight or sort buffers, and there is little garbage.
var usualGrowth = growth{percent: 50}

// growthFor returns the growth that suits the bridges of cfg.
func growthFor(cfg *config.Config) growth {
	g := usualGrowth
	if len(cfg.Databases) > 1 { // the clients and buffers of each one make the heap larger
		g.percent = 20
	}
	usesHTTP := func(db config.Database) bool {
		sink := config.For(cfg, db).Sink
		return sink.Webhook != nil || sink.SQS != nil || sink.SNS != nil
	}
	if slices.ContainsFunc(cfg.Databases, usesHTTP) { // its clients leave kilobytes of garbage for each event, beside a small heap
		g.atLeast = 12 << 20
	}
	return g
}

// apply sets the garbage collector to g, unless GOGC is set.
func (g growth) apply() {
	if os.Getenv("GOGC") != "" {
		return
	}
	debug.SetGCPercent(g.percent)
	if g.atLeast > 0 {
		g.adjustAfterCollection()
	}
}

// adjustAfterCollection sets the percentage anew after each collection, because Go has no setting for a growth in bytes.
func (g growth) adjustAfterCollection() {
	garbage := new(*byte) // the runtime may never clean up a small object without pointers
	runtime.AddCleanup(garbage, func(g growth) {
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		metrics.Read(live)
		debug.SetGCPercent(g.percentOf(live[0].Value.Uint64()))
		g.adjustAfterCollection()
	}, g)
}

// percentOf returns g as a percentage of a heap with so many live bytes.
func (g growth) percentOf(live uint64) int {
	const highest = 150 // the adjustment can come a collection late, when the heap is already larger
	return max(g.percent, int(min(100*g.atLeast/max(live, 1), highest)))
}
