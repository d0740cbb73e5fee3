package replay

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
)

// Positions lists the current, past and named checkpoints of a database, each with the time it was written.
type Positions struct {
	Database string                 `json:"database"`
	Current  *checkpoint.Checkpoint `json:"current"`
	Index    []checkpoint.Entry     `json:"index"` // past checkpoints, oldest first
	Saved    []Saved                `json:"saved"` // named checkpoints, sorted by name
}

// Saved is a checkpoint that was saved under a name.
type Saved struct {
	Name       string                 `json:"name"`
	Checkpoint *checkpoint.Checkpoint `json:"checkpoint"`
	// Reach says what can replay it. It is absent if Postgres has not answered.
	Reach Reach `json:"replay_from,omitempty"`
	// Room is how much more WAL may be written before only the table can. It is nil without a limit.
	Room *int64 `json:"-"`
}

// ReadPositions reads a database's current, past and named checkpoints from the checkpoint topic. It does not connect to Postgres.
// ReadPositions, Save and Forget return errors of type *bridge.Error.
func ReadPositions(ctx context.Context, db database.DB) (result *Positions, err error) {
	defer func() { err = bridge.Explain(db.Database.Name, err) }()
	p, err := read(ctx, db)
	if err != nil {
		return nil, err
	}
	result = &Positions{Database: db.Database.Name, Current: p.current, Index: checkpoint.Index(p.values, p.key)}
	for _, name := range checkpoint.SavedNames(p.values, p.key) {
		saved, err := commands.SavedCheckpoint(p.values, p.key, name)
		if err != nil {
			return nil, fmt.Errorf("checkpoint %q: %w", name, err)
		}
		result.Saved = append(result.Saved, Saved{Name: name, Checkpoint: saved})
	}
	return result, nil
}

// Save saves the current checkpoint under a name and returns it.
func Save(ctx context.Context, db database.DB, name string, replace bool) (_ *checkpoint.Checkpoint, err error) {
	defer func() { err = bridge.Explain(db.Database.Name, err) }()
	p, err := read(ctx, db)
	if err != nil {
		return nil, err
	}
	if p.values[checkpoint.SavedKey(p.key, name)] != nil && !replace {
		return nil, hint.Errorf("choose another name, or replace that checkpoint with --replace", "checkpoint %q exists already", name)
	}
	sharpen(ctx, db, p.current)
	value, err := json.Marshal(p.current)
	if err != nil {
		return nil, fmt.Errorf("encode the checkpoint: %w", err)
	}
	return p.current, p.put(ctx, name, value)
}

// Forget deletes a saved checkpoint.
func Forget(ctx context.Context, db database.DB, name string) error {
	p, err := read(ctx, db)
	if err == nil {
		_, err = commands.SavedCheckpoint(p.values, p.key, name)
	}
	if err == nil {
		err = p.put(ctx, name, nil)
	}
	return bridge.Explain(db.Database.Name, err)
}
