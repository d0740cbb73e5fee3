// Package filestate keeps a checkpoint in a file beside sink.file. With a store in Postgres, that is
// a copy which shows a restore. Without a store, it shows that the slot was dropped or advanced.
package filestate

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/config/input"
	"github.com/walferry/walferry/internal/lib/match"
)

// File is the path of a checkpoint.
type File string

const suffix = ".checkpoint"

// Of returns the File beside a file of events.
func Of(events string) File { return File(events + suffix) }

// Read returns the checkpoint, or nil if the file does not exist or is empty.
func (f File) Read() (*checkpoint.Checkpoint, error) {
	if f.IsEmpty() {
		return nil, nil
	}
	file, err := os.Open(string(f))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer file.Close() //nolint:errcheck // it is only read

	value, err := input.ReadAtMost(string(f), file, 16<<20, "16MiB")
	if err != nil {
		return nil, err
	}
	return checkpoint.Parse(value)
}

// IsEmpty reports whether the file was truncated, as by a rotation of all files in its directory.
func (f File) IsEmpty() bool {
	info, err := os.Stat(string(f))
	return err == nil && info.Size() == 0
}

// Write replaces the checkpoint; nil removes it. A crash may bring back an older one, but leaves
// no partial one. Everybody may read it: it has no secret, and `walferry init` may run as another
// user than the bridge.
func (f File) Write(value []byte) error {
	if value == nil {
		return f.Remove()
	}
	next := f + ".new"
	if err := next.Remove(); err != nil {
		return err
	}
	out, err := os.OpenFile(string(next), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	f.keepOwner(out)
	_, err = out.Write(value)
	if err := errors.Join(err, out.Sync(), out.Close()); err != nil {
		return err
	}
	return os.Rename(string(next), string(f))
}

// keepOwner gives a new checkpoint to the owner of the events, if this process may. In a directory
// like /tmp, that user could not replace a file of root.
func (f File) keepOwner(next *os.File) {
	var events unix.Stat_t
	if unix.Stat(strings.TrimSuffix(string(f), suffix), &events) == nil {
		_ = next.Chown(int(events.Uid), -1)
	}
}

// Remove removes the file if it exists.
func (f File) Remove() error {
	if err := os.Remove(string(f)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// CheckWritable fails unless this process may create files in the directory.
func (f File) CheckWritable() error { return unix.Access(filepath.Dir(string(f)), unix.W_OK) }

// writeDurably is Write, after which a crash brings back no older checkpoint.
func (f File) writeDurably(value []byte) error {
	err := f.Write(value)
	if cannotCreate(err) {
		err = f.overwrite(value)
	}
	if err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(string(f)))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// cannotCreate reports whether there was no room for another file, as without a free inode.
func cannotCreate(err error) bool {
	failed, ok := errors.AsType[*fs.PathError](err)
	return ok && failed.Op == "open" && match.Is(unix.ENOSPC, unix.EDQUOT)(err)
}

// overwrite replaces the checkpoint in place. If a crash leaves a partial one, that stops the next
// start, whereas removing the file would hide a gap.
func (f File) overwrite(value []byte) error {
	out, err := os.OpenFile(string(f), os.O_WRONLY|os.O_CREATE|unix.O_NOFOLLOW, 0o644)
	if err != nil {
		return err
	}
	info, err := out.Stat()
	if err == nil {
		// Spaces cover the rest of a longer checkpoint, so that one write is enough.
		padding := bytes.Repeat([]byte(" "), max(0, int(info.Size())-len(value)))
		_, err = out.Write(slices.Concat(value, padding))
	}
	return errors.Join(err, out.Sync(), out.Close())
}
