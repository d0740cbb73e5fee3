package file

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/sink"
)

// Stdout is the path that stands for standard output.
const Stdout = "-"

// Open returns a Sink that appends to the file at path, and creates it if it does not exist. If the file is deleted, renamed or replaced later, the
// Sink opens the path again.
func Open(path string, cfg sink.Config) (*Sink, error) {
	if path == Stdout {
		return New(os.Stdout, cfg), nil
	}
	f, err := open(path)
	if err != nil {
		return nil, &Error{err}
	}
	w := &pathWriter{f}
	return start(output{w, w.sync, w.close}, cfg), nil
}

// New returns a Sink that writes to w and does not close it. If w is a non-empty file, the Sink writes a newline first. Otherwise the first event
// could be appended to an incomplete last line.
func New(w io.Writer, cfg sink.Config) *Sink {
	s := start(output{w, syncOf(w), nothing}, cfg)
	if regularSize(w) > 0 {
		s.lines, s.buffered = []byte("\n"), 1
	}
	return s
}

func nothing() error { return nil }

// syncOf returns w's Sync method if w is a regular file, and a no-op otherwise.
func syncOf(w io.Writer) func() error {
	if regularSize(w) < 0 {
		return nothing
	}
	return w.(*os.File).Sync
}

// regularSize returns the size of a regular file, -1 for anything else.
func regularSize(w io.Writer) int64 {
	if f, ok := w.(*os.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
			return info.Size()
		}
	}
	return -1
}

func open(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil || regularSize(f) < 0 {
		return f, err
	}
	if err := prepare(f); err != nil {
		_ = f.Close() // nothing was written, so a close error is harmless
		return nil, err
	}
	return f, nil
}

// prepare syncs the file's directory so that the file survives a crash, locks out other writers, and removes an incomplete last line.
func prepare(f *os.File) error {
	dir, err := os.Open(filepath.Dir(f.Name()))
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }() // the directory is opened only for fsync, so a close error is harmless
	if err := dir.Sync(); err != nil {
		return err
	}
	// Closing the file releases the lock. A previous Sink that is stuck in a write may still hold it: see closeTimeout.
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return fmt.Errorf("lock %s: %w", f.Name(), err)
	}
	return repair(f)
}

// repair removes the file's last line if it is incomplete. That line's event was never acknowledged, so it is sent again.
func repair(f *os.File) error {
	size := regularSize(f)
	start, buffer := size, make([]byte, 64<<10) // start is where the last line begins
	for found := false; start > 0 && !found; {
		b := buffer[:min(start, int64(len(buffer)))]
		if _, err := f.ReadAt(b, start-int64(len(b))); err != nil {
			return err
		}
		newline := bytes.LastIndexByte(b, '\n') // -1 if b contains no newline
		start, found = start-int64(len(b)-newline-1), newline >= 0
	}
	begin := buffer[:min(size-start, int64(len(buffer)))]
	if _, err := f.ReadAt(begin, start); err != nil {
		return err
	}
	ours := func(s string) bool { return strings.HasPrefix(s, string(begin[:min(len(begin), len(s))])) }
	if !slices.ContainsFunc(lineStarts, ours) {
		return hint.Errorf("is it the right file? Then end its last line with a newline", "the last line of %s does not end, and walferry has not written it", f.Name())
	}
	return f.Truncate(start)
}

// Error is any error of a Sink that is not about an event.
type Error struct{ error }

func (e *Error) Unwrap() error { return e.error }

// Classify returns the class of an error from the file sink, and a hint for the operator. ok is false for other errors.
func Classify(err error) (class sink.Class, hint string, ok bool) {
	if _, ok := errors.AsType[*Error](err); !ok {
		return "", "", false
	}
	switch {
	case errors.Is(err, syscall.EWOULDBLOCK):
		return sink.Retry, "another process writes to the file: stop `walferry run` while a command publishes, and give each walferry a sink.file of its own", true
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return sink.Retry, "free some space on the disk of sink.file", true
	case errors.Is(err, syscall.EIO), errors.Is(err, errClosed):
		return sink.Retry, "", true
	}
	return sink.Fatal, "sink.file must be a file that walferry can read and write, in a directory that exists", true
}
