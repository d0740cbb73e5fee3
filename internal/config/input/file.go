package input

import (
	"errors"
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
	return ReadAtMost(path, file, MaxFile, fmt.Sprintf("%dMiB", MaxFile>>20))
}

// ReadAtMost is Read with another limit. limitText is the limit as the user would write it.
func ReadAtMost(path string, file io.Reader, limit int64, limitText string) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(file, limit+1))
	if int64(len(data)) > limit {
		return nil, &os.PathError{Op: "read", Path: path, Err: errors.New("too large: the limit is " + limitText)}
	}
	return Decode(data), err
}
