package admin

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/state"
)

// view is a database as the page shows it. Its Status is that of the instance which knows best whether events move, with what this instance
// sees of the slot and the store.
type view struct {
	monitor.Status
	instance.Roster
	Remote   *instance.Instance // whose status it is; nil if it is this instance's
	Retained int64              // bytes of WAL that the retention slot keeps
	Replays  []state.Replay     // those that run or can be resumed

	ownEvents int64
}

func newView(own monitor.Status, roster instance.Roster) view {
	own.Local.FailingStore = roster.FailingStore
	v := view{Status: own, Roster: roster, ownEvents: own.Events}
	v.Progress = monitor.Verdict(&own)
	if own.State == monitor.OnStandby && v.Progress.Is(flow.Stalled) { // its reason is that of the watch, which knows less
		v.Reason = v.Progress.Reason
	}
	v.Retained = max(own.Local.Retained, cmp.Or(own.Retention, &monitor.RetentionStatus{}).WAL)
	speaker := roster.Instances.Speaker(nil)
	if speaker == nil || speaker.Self || own.State.Halted() || own.Progress.Lost() {
		return v
	}
	v.Remote, v.Status = speaker, speaker.Status
	v.Audit, v.Undelivered, v.Pause, v.Local = own.Audit, own.Undelivered, own.Pause, own.Local
	v.WALStatus, v.RestartLag, v.ConfirmedLag, v.Room, v.HeldBackBy = own.WALStatus, own.RestartLag, own.ConfirmedLag, own.Room, own.HeldBackBy
	return v
}

// replaySilence is for how long a replay may have stored no progress, and still count as running. The
// page does not ask Postgres for its slot.
const replaySilence = 10 * time.Second

// addReplays sets the Replays of all views.
func addReplays(views []view, now time.Time) {
	var all [][]state.Replay
	for _, v := range views {
		replays := slices.Clone(cmp.Or(v.Local.Stored, &monitor.Stored{}).Replays)
		for i := range replays {
			replays[i].Running = now.Sub(replays[i].Time) < replaySilence
		}
		all = append(all, replays)
	}
	state.ShareRunning(all)

	for i := range views {
		// Without a leader nothing tells whether the WAL is kept, and abandoned replays stay stored.
		kept, err := event.ParseLSN(cmp.Or(views[i].Retention, &monitor.RetentionStatus{}).From)
		views[i].Replays = slices.DeleteFunc(all[i], func(r state.Replay) bool {
			mayBeKept := err == nil && r.Reached >= kept || err != nil && now.Sub(r.Time) < 24*time.Hour
			return !r.Running && !mayBeKept
		})
	}
}

// kept returns the bytes of WAL that our slots keep. Both keep the newest WAL, so their sizes do not add up.
func (v view) kept() int64 { return max(v.RestartLag, v.Retained) }

// Letters returns the oldest open dead letters.
func (v view) Letters() []state.Letter { return *cmp.Or(v.Local.Letters, new([]state.Letter)) }

// warning is a sentence in two parts, because only the hint has commands.
type warning struct{ Reason, Hint string }

// Warnings returns the lost WAL, the failed reloads, and what differs between the instances.
func (v view) Warnings() (all []warning) {
	for _, lost := range cmp.Or(v.Local.Stored, &monitor.Stored{}).LostWAL.Recent() {
		all = append(all, warning{Reason: lost.String(), Hint: " (hint: " + state.LostWALHint + ")"})
	}
	for _, f := range v.Instances.Findings() {
		whole := instance.Sentence(f)
		f.Cure = nil
		reason := instance.Sentence(f)
		all = append(all, warning{Reason: reason, Hint: strings.TrimPrefix(whole, reason)})
	}
	return all
}
