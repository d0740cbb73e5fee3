package spill

import (
	"errors"
	"fmt"
	"io"
	"os"
)

// tempFile is a temporary file that is unlinked right after creation, so it disappears even if the process is killed.
type tempFile struct{ *os.File }

func createTemp(dir string) (*tempFile, error) {
	file, err := os.CreateTemp(dir, "walferry-*.tmp")
	if err == nil {
		err = os.Remove(file.Name())
	}
	if err != nil {
		return nil, fmt.Errorf("create a temporary file: %w", err)
	}
	return &tempFile{file}, nil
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
