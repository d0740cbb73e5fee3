package halt

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/state"
)

// Stop is the note about an error that has ended a bridge, if no single event is at fault. It only informs `walferry status`, and is
// written without fencing. The next session deletes it.
type Stop struct {
	Time   time.Time `json:"time"`
	Reason string    `json:"reason"`
	Hint   string    `json:"hint,omitempty"`
	Config string    `json:"config"` // see config.Fingerprint
	// Progress is a hash of the progress that was stored then. A repair or an earlier release changes that, but leaves the note.
	Progress string `json:"progress"`
}

func (s *Stop) String() string {
	return "walferry stopped at " + s.Time.Format(time.RFC3339) + ": " + s.Reason
}

// WriteStop completes s with the present progress, and stores it.
func WriteStop(ctx context.Context, db database.DB, s Stop) error {
	values, err := db.Store.Read(ctx)
	if err != nil {
		return err
	}
	s.Progress = progressHash(values, db.CheckpointKey())
	return Write(ctx, db, state.StopKey, s)
}

// StopIn returns the stored Stop. It returns nil if there is none, or if anybody has made progress since.
func StopIn(values state.Values, base string) *Stop {
	var s Stop
	if json.Unmarshal(state.StopKey.In(values, base), &s) != nil || s.Progress != progressHash(values, base) {
		return nil
	}
	return &s
}

func progressHash(values state.Values, base string) string {
	return state.Hash(slices.Concat(values[base], state.ProgressCopyKey.In(values, base)))
}
