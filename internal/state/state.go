// Package state says what walferry stores for one database: its checkpoint, the values beside it, and its dead letters. keys.go has
// the keys of all stored values. The stores are pgstate, kafkastate and natsstate, and the package wiring chooses among them.
package state

import (
	"context"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
)

// Values are stored values by key. Each key is that of the database's checkpoint, or begins with it and a slash.
type Values = map[string][]byte

// Store keeps the checkpoint of a database, and the values beside it. It holds no connection itself.
type Store interface {
	// Place says where the values are, such as "topic walferry.checkpoints".
	Place() string
	// Prepare makes sure that values can be written, and reports what it creates. It fences nobody.
	Prepare(ctx context.Context, systemID string, did func(string)) error
	// Acquire makes the caller the only writer of the checkpoint: it fences the earlier one, and then reads all values.
	Acquire(ctx context.Context, systemID string) (checkpoint.Store, error)
	// Read returns all values. A store that was never prepared has none.
	Read(ctx context.Context) (Values, error)
	// Await reads the values again and again, until done is true for them. It may leave out the Index.
	Await(ctx context.Context, done func(Values) bool) error
	// Notes returns a writer that does not fence.
	Notes() (Notes, error)
	// Check checks the store for `walferry doctor`, after the broker has checked itself. It changes nothing.
	Check(ctx context.Context, systemID string, broker finding.Broker) finding.Store
}

// Notes writes values beside the checkpoint. It is not safe for concurrent use.
type Notes interface {
	// Put stores a value durably; nil removes the key. After an error it can be called again.
	Put(ctx context.Context, key string, value []byte) error
	Close()
}

// Put writes one value, without fencing.
func Put(ctx context.Context, s Store, key string, value []byte) error {
	notes, err := s.Notes()
	if err != nil {
		return err
	}
	defer notes.Close()
	return notes.Put(ctx, key, value)
}

// ErrNone is the error of a command that needs a Store, if the configuration has none.
var ErrNone = &hint.Error{
	Reason: "it needs checkpoints, and checkpoint.topic is empty",
	Hint:   "set checkpoint.topic; with sink.file, or brokers without transactions or compaction, set state.store to postgres",
}

// StillReadingError is the error of a Read that has run out of time although the store answers. The next Read continues it.
type StillReadingError struct{ Err error }

func (e *StillReadingError) Error() string { return e.Err.Error() }
func (e *StillReadingError) Unwrap() error { return e.Err }
