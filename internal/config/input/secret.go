package input

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
)

// maxSecretFile is the size limit of a file with a secret, in bytes.
const maxSecretFile = 1 << 20

// ReadSecretFile returns the content of a file that may hold a secret, without a byte order mark. Its errors follow the
// name of a setting. They omit the path, because users sometimes put the secret itself there by mistake.
func ReadSecretFile(path string) ([]byte, error) {
	data, err := readLimited(path)
	if pathError, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathError.Err
	}
	if err != nil {
		return nil, fmt.Errorf("names a file that cannot be read: %w", err)
	}
	return Decode(data), nil
}

func readLimited(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }() // it was only read
	data, err := io.ReadAll(io.LimitReader(file, maxSecretFile+1))
	if len(data) > maxSecretFile {
		return nil, fmt.Errorf("too large: the limit is %dMiB", maxSecretFile>>20)
	}
	return data, err
}
