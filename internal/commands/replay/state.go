package replay

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/state"
)

// State holds what is needed to resume an interrupted replay in one entry. It is stored beside the checkpoint.
type State struct {
	state.Replay
	Target    Target     `json:"target"`
	Selection *Selection `json:"selection,omitempty"`
	Rate      float64    `json:"rate,omitempty"`  // the value of `--rate`
	Pause     bool       `json:"pause,omitempty"` // true if the replay has `--pause`
	// OpenCommit, if not 0, is the commit LSN of a partly replayed transaction, whose events before OpenIndex are acknowledged.
	OpenCommit event.LSN `json:"open_commit_lsn,omitzero"`
	OpenIndex  uint64    `json:"open_index,omitempty"`
}

// saveInterval is how often a replay saves its progress. If it is killed and resumed, events published since the last save are duplicated.
const saveInterval = time.Second

func stateKey(id string) state.Key {
	if strings.HasSuffix(id, commands.Selective) {
		return state.SelectiveReplays.Key(id)
	}
	return state.Replays.Key(id)
}

// errNoState is in the error for an ID that no interrupted replay has.
var errNoState = errors.New("no such replay")

func noState(id string) *hint.Error {
	return &hint.Error{
		Reason: fmt.Sprintf("there is no interrupted replay %q: it is complete, or never started", id),
		Hint:   "`walferry replay window` lists the replays that can be resumed",
		Err:    errNoState,
	}
}

// stateIn returns the state of an interrupted replay. key is that of the checkpoint.
func stateIn(values state.Values, key, id string) (*State, error) {
	value := stateKey(id).In(values, key)
	if value == nil {
		return nil, noState(id)
	}
	var s State
	if err := json.Unmarshal(value, &s); err != nil || s.ID != id || strings.HasSuffix(id, commands.Selective) != (s.Selection != nil) {
		return nil, &checkpoint.CorruptError{Reason: fmt.Sprintf("the state of replay %q cannot be read", id)}
	}
	return &s, nil
}

// statesIn returns all interrupted replays, the oldest first.
func statesIn(values state.Values, key string) (states []*State) {
	for _, family := range []state.Family{state.Replays, state.SelectiveReplays} {
		for id := range family.In(values, key) {
			if s, err := stateIn(values, key, id); err == nil {
				states = append(states, s)
			}
		}
	}
	slices.SortFunc(states, func(a, b *State) int { return strings.Compare(a.ID, b.ID) })
	return states
}

// bytes returns the stored form of s, which is nil for nil.
func (s *State) bytes() []byte {
	if s == nil {
		return nil
	}
	value, _ := json.Marshal(s) // the flags have refused a rate that JSON cannot hold
	return value
}

// putState stores the state of a replay, or deletes it if s is nil.
func putState(ctx context.Context, db database.DB, id string, s *State) error {
	return state.Put(ctx, db.Store, stateKey(id).Of(db.CheckpointKey()), s.bytes())
}

// request returns the range of s as a request. A replay with a pause has no end.
func (s *State) request() Request {
	q := Request{FromTime: s.Range.Since, ToTime: s.Range.Until}
	if q.FromTime.IsZero() {
		q.FromLSN = s.Range.From
	}
	if q.ToTime.IsZero() && !s.Pause {
		q.ToLSN = s.Range.To
	}
	return q
}

// rest returns the events that a replay with a pause has yet to send.
func (s *State) rest() state.Extent {
	return state.Extent{From: s.Reached, Since: s.Range.Since, Selection: s.Selection.hash()}
}

// restore gives o the flags of the replay that has stored s.
func (o *Options) restore(s *State) {
	o.Request = s.request()
	o.Selection = s.Selection
	o.Target = s.Target
	o.Pause = s.Pause
	o.Rate = o.rateAfter(s)
}

// rateAfter returns the rate at which o resumes s.
func (o *Options) rateAfter(s *State) float64 {
	if o.Rate == 0 && !o.RateGiven {
		return s.Rate
	}
	return o.Rate
}

// isKept reports whether the server has the history of s, and w the WAL that it has yet to replay.
func (s *State) isKept(w *Window, found checkpoint.ServerState) bool {
	return s.isOn(found) && s.Reached >= w.From
}

// isOn reports whether the WAL of s is in the server's history.
func (s *State) isOn(found checkpoint.ServerState) bool {
	_, left, shared := found.Timelines.Bounds(s.Timeline)
	return s.SystemID == found.SystemID && shared && max(s.Reached, s.Range.To) <= left
}

// checkResumable fails unless the rest of the resumed replay is in w.
func (r *run) checkResumable(w *Window, found checkpoint.ServerState) error {
	switch s := r.resumed; {
	case !s.isOn(found):
		return hint.Errorf(r.tableAdvice(), "replay %s cannot be resumed: this server does not have its WAL, from %s to %s on timeline %d",
			s.ID, s.Range.From, s.Range.To, s.Timeline)
	case !s.isKept(w, found):
		return outsideWindow(w.lsns(), r.tableAdvice()+". "+keepMore, "replay %s, which has reached %s,", s.ID, s.Reached)
	}
	return nil
}

// state returns how far the replay has come.
func (r *run) state() *State {
	s := &State{
		Replay: state.Replay{ID: r.report.ID, Started: r.whole.started, Time: time.Now().UTC(), Several: r.whole.several},
		Target: r.Target, Selection: r.Selection, Rate: r.Rate, Pause: r.Pause,
	}
	if r.Rows {
		s.FromTable = true
		s.Range = Range{Since: r.Request.FromTime, Until: r.Request.ToTime}
		return s
	}

	progress := checkpoint.Merge(r.from, r.inflight.Progress())
	s.Range = r.span
	s.SystemID = r.stream.Server.SystemID
	s.Timeline = r.stream.Server.Timeline
	s.Reached = progress.Flushed
	s.OpenCommit = progress.Commit
	s.OpenIndex = progress.Index
	return s
}

// saveState stores the progress of a replay from the WAL that publishes, or deletes it once the replay is complete.
func (r *run) saveState(ctx context.Context) error {
	if r.DryRun || r.Lines != nil {
		return nil
	}

	var s *State
	if !r.report.Complete {
		s = r.state()
	}
	return r.notes.Put(ctx, stateKey(r.report.ID).Of(r.positions.key), s.bytes())
}

// saveRegularly saves the replay's progress every saveInterval until ctx is done.
func (r *run) saveRegularly(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(saveInterval):
		}
		if err := r.saveState(ctx); err != nil && ctx.Err() == nil {
			return err
		}
	}
}
