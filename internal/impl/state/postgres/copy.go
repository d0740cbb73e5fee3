package postgres

import (
	"errors"
	"io/fs"
	"os"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/lib/hint"
)

// Copy implements state.Copied.
func (s Store) Copy() (c *checkpoint.Checkpoint, place string, err error) {
	if s.CopyPath == "" {
		return nil, "", nil
	}
	value, err := os.ReadFile(s.CopyPath)
	if err == nil {
		c, err = checkpoint.Parse(value)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, "", hint.Errorf("let walferry's user read it. If it is damaged, and the database was not restored, delete it",
			"%s, the copy of the checkpoint, cannot be read: %v", s.CopyPath, err)
	}
	return c, s.CopyPath, nil
}

// writeCopy replaces the copy of the checkpoint; nil removes it. A crash may bring back an older copy, but leaves no partial one. Everybody may
// read it: it has no secret, and `walferry init` may run as another user than the bridge.
func (s Store) writeCopy(value []byte) error {
	if value == nil {
		return remove(s.CopyPath)
	}
	next := s.CopyPath + ".new"
	if err := remove(next); err != nil {
		return err
	}
	f, err := os.OpenFile(next, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	_, err = f.Write(value)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(next, s.CopyPath)
}

func remove(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
