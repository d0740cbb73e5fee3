package spill

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/walferry/walferry/internal/lib/hint"
)

// tempFile is a temporary file that is unlinked right after creation, so it disappears even if the process is killed.
type tempFile struct{ *os.File }

func createTemp(dir string) (*tempFile, error) {
	file, err := os.CreateTemp(dir, "walferry-*.tmp")
	if err == nil {
		err = os.Remove(file.Name())
	}
	if err != nil {
		return nil, unwritable("create", err)
	}
	return &tempFile{file}, nil
}

// Check returns an error if the system's temporary directory takes no file.
func Check() error {
	f, err := createTemp("")
	if err != nil {
		return err
	}
	_, err = f.Write(make([]byte, 4096))
	return errors.Join(err, f.Close())
}

func unwritable(verb string, err error) error {
	return &hint.Error{
		Reason: fmt.Sprintf("%s a temporary file: %v", verb, err), Err: err,
		Hint: "set TMPDIR (or --dir of reconcile) to a directory that walferry may write to, and that has room. In a container with a read-only root, mount a volume at /tmp",
	}
}

// Write implements io.Writer.
func (f *tempFile) Write(b []byte) (int, error) {
	n, err := f.File.Write(b)
	if err != nil {
		err = unwritable("write", err)
	}
	return n, err
}

// ReadAt implements io.ReaderAt. It reports io.EOF as io.ErrUnexpectedEOF, because callers read only bytes that they have written.
func (f *tempFile) ReadAt(b []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(b, offset)
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		err = fmt.Errorf("read temporary file %s: %w", f.Name(), err)
	}
	return n, err
}
