package input

import (
	"fmt"
	"io"
	"os"
)

// MaxFile is the size limit of a file with settings or a secret, in bytes.
const MaxFile = 1 << 20

// ReadFile is os.ReadFile for a file with settings or a secret. It refuses one above MaxFile without reading the rest, which may have no end.
// The result has no byte order mark.
func ReadFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }() // it was only read
	return Read(path, file)
}

// Read is ReadFile for a file that is open, such as standard input.
func Read(path string, file io.Reader) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(file, MaxFile+1))
	if len(data) > MaxFile {
		return nil, &os.PathError{Op: "read", Path: path, Err: fmt.Errorf("too large: the limit is %dMiB", MaxFile>>20)}
	}
	return Decode(data), err
}
