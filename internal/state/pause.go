package state

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/walferry/walferry/internal/lib/hint"
)

// Pause is a person's request that no bridge publishes the events of a database. It lasts while its key has any value.
type Pause struct {
	Since  time.Time `json:"since,omitzero"`
	Reason string    `json:"reason,omitempty"`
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
	value, _ := json.Marshal(p) // marshaling a string and a time cannot fail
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

// Err returns the error for whatever needs the bridge, or nil if p is nil.
func (p *Pause) Err() error {
	if p == nil {
		return nil
	}
	return &hint.Error{Err: ErrPaused, Reason: ErrPaused.Error() + p.Details(), Hint: ResumeHint}
}

// ReadPause returns the pause in s, or nil if there is none, or s is nil.
func ReadPause(ctx context.Context, s Store, key string) (*Pause, error) {
	if s == nil {
		return nil, nil
	}
	values, err := s.Read(ctx)
	return PauseOf(values, key), err
}
