package input

import (
	"errors"
	"fmt"
	"io/fs"
)

// ReadSecretFile returns the content of a file that may hold a secret, without a byte order mark. Its errors follow the
// name of a setting. They omit the path, because users sometimes put the secret itself there by mistake.
func ReadSecretFile(path string) ([]byte, error) {
	data, err := ReadFile(path)
	if pathError, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathError.Err
	}
	if err != nil {
		return nil, fmt.Errorf("names a file that cannot be read: %w", err)
	}
	return data, nil
}
