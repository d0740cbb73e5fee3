package replay

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/state"
)

// State holds what is needed to resume an interrupted replay. It is stored in the checkpoint topic.
type State struct {
	ID        string     `json:"id"`
	Range     Range      `json:"range"`
	Target    Target     `json:"target"`
	Selection *Selection `json:"selection,omitempty"`
	Rate      float64    `json:"rate,omitempty"` // the value of `--rate`
	// SystemID and Timeline identify the Postgres cluster and timeline that the saved LSNs belong to.
	SystemID string    `json:"system_id"`
	Timeline uint32    `json:"timeline"`
	Started  time.Time `json:"started"`
	Time     time.Time `json:"time"` // when this state was saved
	// Reached is the LSN before which Kafka has acknowledged all replayed events. OpenCommit, if not 0, is the commit LSN of a partly
	// replayed transaction, whose events before OpenIndex are acknowledged.
	Reached    event.LSN `json:"reached"`
	OpenCommit event.LSN `json:"open_commit_lsn,omitzero"`
	OpenIndex  uint64    `json:"open_index,omitempty"`
	// Running is true if the replay has not ended. Only ReadWindow sets it, and it is not stored.
	Running bool `json:"running,omitempty"`
}

// saveInterval is how often a replay saves its progress. If it is killed and resumed, events published since the last save are duplicated.
const saveInterval = time.Second

func stateKey(id string) state.Key {
	if strings.HasSuffix(id, commands.Selective) {
		return state.SelectiveReplays.Key(id)
	}
	return state.Replays.Key(id)
}

// checkResumable returns an error if the replay's WAL is not in this server's timeline history, or if the part still to replay is no longer retained.
func (s *State) checkResumable(w *Window, found checkpoint.ServerState) error {
	_, left, shared := found.Timelines.Bounds(s.Timeline)
	switch {
	case s.SystemID != found.SystemID || !shared || max(s.Reached, s.Range.To) > left:
		return hint.Errorf("start a new replay", "replay %s cannot be resumed: this server does not have its WAL, from %s to %s on timeline %d", s.ID, s.Range.From, s.Range.To, s.Timeline)
	case s.Reached < w.From:
		return outsideWindow(w, chooseAnother+". "+keepMore, "replay %s, which has reached %s,", s.ID, s.Reached)
	}
	return nil
}

// resumable returns the ID of the replay, or "" if it cannot be resumed.
func (r *run) resumable() string {
	if r.DryRun || r.Lines != nil || r.inflight == nil {
		return ""
	}
	return r.report.ID
}

// saveState writes the replay's progress to the checkpoint topic. If the replay is complete, it deletes the saved progress instead.
func (r *run) saveState(ctx context.Context) (err error) {
	id := r.resumable()
	if id == "" {
		return nil
	}
	var value []byte
	if !r.report.Complete {
		p := checkpoint.Merge(r.from, r.inflight.Progress())
		if value, err = json.Marshal(&State{
			ID: id, Range: r.span, Target: r.Target, Selection: r.Selection, Rate: r.Rate, Started: r.started, Time: time.Now().UTC(),
			SystemID: r.stream.Server.SystemID, Timeline: r.stream.Server.Timeline,
			Reached: p.Flushed, OpenCommit: p.Commit, OpenIndex: p.Index,
		}); err != nil {
			return fmt.Errorf("encode the state of the replay: %w", err)
		}
	}
	return r.notes.Put(ctx, stateKey(id).Of(r.positions.key), value)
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
