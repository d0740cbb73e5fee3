package replay

import (
	"fmt"
	"time"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/replication"
)

// A range of time is one of commits. If the bridge was behind at one of its ends, consumers got other events in that time.

// warnIfCutShort warns unless the bridge is known to have published all that had committed by the end of the range.
func (r *run) warnIfCutShort() {
	if r.span.Until.IsZero() || r.resumed != nil {
		return
	}
	c := r.positions.current
	if c.Last.Time.After(r.span.Until) || replication.Reached(r.span.To, r.stream.WALEnd) {
		return
	}
	r.warn(fmt.Sprintf("events up to %s may be missing, if the bridge is behind: the replay ends at its checkpoint of %s, and leaves later events to it",
		printed(r.span.Until), printed(c.Time)))
}

// warnIfBehindAtStart is called for the events outside the range. Those before its start are read before any is published.
func (r *run) warnIfBehindAtStart(commit event.LSN, committed time.Time) {
	if r.wasBehind || !committed.Before(r.span.Since) {
		return
	}
	if r.wasBehind = publishedLate(r.history, commit, committed, r.span.Since, r.positions.current.Time); r.wasBehind {
		// The commit time may be before the times of the window, but the LSN is in it.
		r.warn(fmt.Sprintf("the bridge may have been behind at the start, so events that consumers got after it may be missing. "+
			"To include them, replace --since by --from %s", commit))
	}
}

// publishedLate reports whether history, which is from historyFrom, suggests that a transaction from before start was published after it.
// The index has one checkpoint for each period with progress, so a short delay may leave no trace, and an idle server may look like a stopped bridge.
func publishedLate(history []checkpoint.Entry, commit event.LSN, committed, start, now time.Time) bool {
	const idleCheckpoint = 35 * time.Second // how long progress without events may wait for a checkpoint
	period := time.Minute
	if now.Sub(committed) > 2*time.Hour-period { // see checkpoint.Index
		period = 10 * time.Minute
	}
	for _, e := range history {
		if e.Pos > commit {
			noProgress := history[0].Time.Before(committed.Truncate(period))
			overdue := e.Time.Sub(committed) > period+idleCheckpoint
			return e.Time.After(start) && (noProgress || overdue)
		}
		if e.Time.After(start) {
			return true
		}
	}
	return false
}
