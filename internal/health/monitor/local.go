package monitor

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/state"
)

// Local is the part of a Status that only its own process uses. What it points to does not change.
type Local struct {
	// Turn is how the source knows the last session: by the pid of its walsender, or by its name in the lease.
	Turn       string
	Stored     *Stored         // nil until the store was read
	Letters    *[]state.Letter // the oldest open dead letters, without their events
	Retained   int64           // bytes of WAL that the retention slot keeps, while there is no session to tell
	Halt       *flow.Halt      // nil unless the state is a halt
	Refusal    *flow.Refusal   // nil unless the state is Waiting
	Deployment flow.Deployment
	// ForeignFile says that the configuration is not that of the deployment. Such an instance stores nothing.
	ForeignFile bool
	// SeesPostgres is true if the last look at the slot or the polled tables has succeeded, whatever its verdict.
	SeesPostgres bool
	// FailingStore is flow.Session.FailingStore. Only the status page sets it, because a command asks the store itself.
	FailingStore string
}

// Stored is what a bridge has last read in its store.
type Stored struct {
	SetUp     bool         // the source may be set up, as far as the store tells
	Moved     time.Time    // the earliest time since which events are known not to have moved, or zero
	Instances state.Values // see state.OfInstances
	LostWAL   state.LostRanges
	Replays   []state.Replay // those on the cluster of the checkpoint
	// Acknowledged is the number of events in the latest record of a leader, if that says that they flow.
	Acknowledged int64
}

// StoredOf returns what values say. passed is the result of source.Source.Passed for them.
func StoredOf(values state.Values, base string, passed *checkpoint.Checkpoint) *Stored {
	s := &Stored{SetUp: passed != nil, Instances: state.OfInstances(values, base)}
	s.Acknowledged = acknowledgedByLeader(values, base)
	s.LostWAL = state.LostRangesIn(values, base)
	var times []time.Time
	if passed != nil {
		times = append(times, passed.Time)
		ofAnotherCluster := func(r state.Replay) bool { return r.SystemID != passed.SystemID }
		s.Replays = slices.DeleteFunc(state.ReplaysIn(values, base), ofAnotherCluster)
	}
	if p := state.PauseOf(values, base); p != nil {
		times = append(times, p.Since)
	}
	for _, t := range times {
		if !t.IsZero() && (s.Moved.IsZero() || t.Before(s.Moved)) {
			s.Moved = t
		}
	}
	return s
}

// acknowledgedByLeader returns Stored.Acknowledged. Package instance writes the records.
func acknowledgedByLeader(values state.Values, base string) int64 {
	type record struct {
		Written time.Time `json:"written"`
		Status  Status    `json:"bridge"`
	}
	var latest record
	for _, value := range state.Instances.In(values, base) {
		var r record
		if json.Unmarshal(value, &r) == nil && r.Status.Role == "leader" && r.Written.After(latest.Written) {
			latest = r
		}
	}
	if !latest.Status.Progress.Is(flow.Flowing) {
		return 0
	}
	return latest.Status.Events
}
