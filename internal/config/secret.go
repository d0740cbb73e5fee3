package config

import (
	"errors"
	"fmt"
	"io"

	"github.com/walferry/walferry/internal/config/input"
)

const redacted = "redacted"

// Secret is a string that is redacted when it is formatted, logged or encoded. Only [Secret.Reveal] returns its value.
type Secret string

// Reveal returns the unredacted value.
func (s Secret) Reveal() string { return string(s) }

// String returns "redacted".
func (Secret) String() string { return redacted }

// GoString returns "redacted".
func (Secret) GoString() string { return redacted }

// MarshalText returns "redacted".
func (Secret) MarshalText() ([]byte, error) { return []byte(redacted), nil }

// Format writes "redacted" for every verb: otherwise the error text of an unsuitable verb, such as %d, would show the secret.
func (Secret) Format(state fmt.State, _ rune) { _, _ = io.WriteString(state, redacted) }

// keyError is a problem that appears when a configuration value is used, such as an unreadable file. Its message is the YAML key followed by err.
type keyError struct {
	key string
	err error
}

func (e *keyError) Error() string { return e.key + " " + e.err.Error() }
func (e *keyError) Unwrap() error { return e.err }

// readSecret returns the content of the file at path, without the line breaks at its end. Its errors are of type *keyError and name the configuration key.
func readSecret(key, path string) (string, error) {
	data, err := input.ReadSecretFile(path)
	if err != nil {
		return "", &keyError{key, err}
	}
	text := input.Line(string(data))
	if text == "" {
		return "", &keyError{key, errors.New("names an empty file")}
	}
	return text, nil
}

// SecretsError reports a password or a certificate that cannot be read.
type SecretsError struct{ Err error }

func (e *SecretsError) Error() string { return e.Err.Error() }

func (e *SecretsError) Unwrap() error { return e.Err }
