package pgstate

import (
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/state/sidecar"
)

// Copy implements state.Copied.
func (s Store) Copy() (c *checkpoint.Checkpoint, place string, err error) {
	if s.CopyPath == "" {
		return nil, "", nil
	}
	c, err = sidecar.File(s.CopyPath).Read()
	if err != nil {
		return nil, "", hint.Errorf("let walferry's user read it. If it is damaged, and the database was not restored, delete it",
			"%s, the copy of the checkpoint, cannot be read: %v", s.CopyPath, err)
	}
	return c, s.CopyPath, nil
}

// writeCopy replaces the copy of the checkpoint; nil removes it.
func (s Store) writeCopy(value []byte) error { return sidecar.File(s.CopyPath).Write(value) }
