package state

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
)

// Pause is a request that no bridge publishes the events of a database. It lasts while its key has any value.
type Pause struct {
	Since  time.Time `json:"since,omitzero"`
	Reason string    `json:"reason,omitempty"`
	// Replay is the replay that has begun the pause, and will end it. It is nil for a person's pause.
	Replay *PausingReplay `json:"replay,omitempty"`
}

// PausingReplay is a replay in place that has paused the bridge. Until it is complete, old events
// may be the last of their keys.
type PausingReplay struct {
	ID string `json:"id"` // the ID of the replay
	// Arguments are those of the command that completes the replay, with KEY in place of a key.
	Arguments []string `json:"arguments"`
	Extent    Extent   `json:"extent"` // the events that it sends
}

// Command returns the command that completes the replay, as the subject of a sentence.
func (r *PausingReplay) Command() string { return Command(r.Arguments) }

// Extent says which events a replay without an end sends. The zero value stands for all.
type Extent struct {
	From  event.LSN `json:"from_lsn,omitzero"` // 0 unless the start is an LSN or a saved name
	Since time.Time `json:"since,omitzero"`    // zero if the time of the start is not known
	// AgoSeconds is how long before the command its --since was.
	AgoSeconds int64 `json:"ago_seconds,omitempty"`
	// Selection is a hash of --key, --topic and --table, or "" without them.
	Selection string `json:"selection,omitempty"`
}

// Covers reports whether a replay of e is known to send all events of a replay of other.
func (e Extent) Covers(other Extent) bool {
	switch {
	case e.Selection != "" && e.Selection != other.Selection:
		return false
	case e.From != 0:
		return e.From <= other.From
	case !e.Since.IsZero():
		return !e.Since.After(other.Since)
	}
	return true
}

// PauseOf returns the pause among values, or nil. key is that of the checkpoint.
func PauseOf(values Values, key string) *Pause {
	value := PauseKey.In(values, key)
	if value == nil {
		return nil
	}
	p := new(Pause)
	_ = json.Unmarshal(value, p) // a value that cannot be read pauses too
	return p
}

// Bytes returns the stored form of p.
func (p *Pause) Bytes() []byte {
	value, _ := json.Marshal(p) // marshaling strings, numbers and times cannot fail
	return value
}

func (p *Pause) String() string { return "paused" + p.Details() }

// Details returns what follows the word "paused" in a sentence.
func (p *Pause) Details() (text string) {
	if !p.Since.IsZero() {
		text = " since " + p.Since.UTC().Format(time.RFC3339)
	}
	if p.Reason != "" {
		text += " (" + p.Reason + ")"
	}
	return text
}

// ErrPaused is wrapped by the error of whatever needs a bridge that is paused.
var ErrPaused = errors.New("the bridge is paused")

// ResumeHint says how a pause ends.
const ResumeHint = "`walferry resume` ends the pause"

// AbandonHint is ResumeHint for the pause of a replay.
const AbandonHint = ResumeHint + ", and leaves old values last"

// Hint says how p, which may be nil, ends.
func (p *Pause) Hint() string {
	if p == nil || p.Replay == nil {
		return ResumeHint
	}
	return "if the replay no longer runs, " + p.Replay.Command() + " completes it and ends the pause. Or " + AbandonHint
}

// Err returns the error for whatever needs the bridge, or nil if p is nil.
func (p *Pause) Err() error {
	if p == nil {
		return nil
	}
	return &hint.Error{Err: ErrPaused, Reason: ErrPaused.Error() + p.Details(), Hint: p.Hint()}
}

// ReadPause returns the pause in s, or nil if there is none, or s is nil.
func ReadPause(ctx context.Context, s Store, key string) (*Pause, error) {
	if s == nil {
		return nil, nil
	}
	values, err := s.Read(ctx)
	return PauseOf(values, key), err
}
