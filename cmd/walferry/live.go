package main

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/health/monitor"
)

// shortStop is how long a shutdown may take before walferry logs what it is waiting for.
const shortStop = time.Second / 2

// follow reports publishing progress until ctx is done. On a terminal it updates the status line every second; otherwise it logs one line for each
// minute that had events. If shutdown is slow after stop is done, it logs what the process is waiting for. In that message, to is the destination of
// the events and limit is the drain timeout.
func follow(ctx, stop context.Context, line *liveLine, statuses func() []monitor.Status, to string, limit time.Duration, log zerolog.Logger) {
	every := time.Minute
	if line.terminal != nil {
		every = time.Second
	}
	tick := time.NewTicker(every)
	defer tick.Stop()
	defer line.set("")
	stopping, last := stop.Done(), int64(0)
	var slow <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-stopping:
			stopping, slow = nil, time.After(shortStop)
		case <-slow:
			what := "an open transaction to end"
			if n := sum(statuses()).inflight; n > 0 {
				what = fmt.Sprintf("%s to acknowledge %s", to, english.Plural(int(n), "event", ""))
			}
			log.Info().Msgf("stopping: waiting up to %s for %s; Ctrl-C again stops immediately, and may cause duplicates", limit, what)
		case <-tick.C:
			t := sum(statuses())
			published := max(0, t.events-last) // a reload may have removed a database
			last = t.events
			if line.terminal != nil {
				line.set(t.line(published))
			} else if published > 0 {
				log.Info().Int64("events", published).Float64("seconds_behind", math.Round(t.behind*10)/10).Int64("in_flight", t.inflight).Msg("published in the last minute")
			}
		}
	}
}

// totals aggregates the status of all databases that the process serves.
type totals struct {
	databases, streaming int
	state                monitor.State // the state of the last listed database that is not streaming
	events, inflight     int64
	behind               float64          // the largest lag of any database, in seconds
	catchUp              *monitor.CatchUp // the active one with the most WAL left, or nil
}

func sum(statuses []monitor.Status) (t totals) {
	for _, s := range statuses {
		t.databases++
		if s.Role == "leader" {
			t.streaming++
		} else {
			t.state = s.State
		}
		t.events += s.Events
		t.inflight += s.Inflight
		t.behind = max(t.behind, s.Behind)
		if s.CatchUp.Runs() && (t.catchUp == nil || s.CatchUp.Left > t.catchUp.Left) {
			t.catchUp = s.CatchUp
		}
	}
	return t
}

// line formats the totals for the terminal's status line. If no database is streaming, the lag is unknown and is omitted.
func (t totals) line(lastSecond int64) string {
	line := eventCount(t.events)
	if t.streaming > 0 {
		line += fmt.Sprintf(", %s/s, %.1f s behind, %s in flight", humanize.Comma(lastSecond), t.behind, humanize.Comma(t.inflight))
	}
	if t.catchUp != nil {
		line += ", " + t.catchUp.String()
	}
	switch {
	case t.databases == 1 && t.streaming == 0:
		line += ", state " + monitor.Name(t.state)
	case t.streaming < t.databases:
		line += fmt.Sprintf(", %d of %d streaming", t.streaming, t.databases)
	}
	return line
}

func eventCount(n int64) string {
	return humanize.Comma(n) + " " + english.PluralWord(int(n), "event", "")
}
