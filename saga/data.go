package saga

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

// encode returns the data of a saga as JSON.
func encode(data any) ([]byte, error) {
	text, err := json.Marshal(data)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w: encode the data: %w", ErrInvalid, err)
	case text[0] != '{':
		return nil, fmt.Errorf("%w: the data must be a JSON object, and this %T is none", ErrInvalid, data)
	}
	return text, checkSize(text)
}

func checkSize(data []byte) error {
	if len(data) > maxDataBytes {
		return fmt.Errorf("%w: the data has %d bytes as JSON, and the limit is %d", ErrInvalid, len(data), maxDataBytes)
	}
	return nil
}

// checkType rejects a type whose values cannot be the data of a saga.
func checkType[T any]() error {
	empty, err := decode[T]([]byte("{}"))
	if _, custom := any(&empty).(json.Unmarshaler); custom {
		return nil // it may insist on members
	}
	if err != nil {
		return fmt.Errorf("%w: the data must be a JSON object, and %T is none", ErrInvalid, empty)
	}
	_, err = json.Marshal(&empty)
	if unsupported, ok := errors.AsType[*json.UnsupportedTypeError](err); ok {
		return fmt.Errorf("%w: %w", ErrInvalid, unsupported)
	}
	return nil
}

// decode is the reverse of encode. Its errors are permanent, and quote no data.
func decode[T any](text []byte) (data T, err error) {
	err = event.Event{Data: text}.JSON(&data)
	return data, subscribe.Permanent(err)
}

// edit lets change work on the members that T has, and returns the whole data.
func edit[T any](whole []byte, change func(*T) error) ([]byte, error) {
	data, err := decode[T](whole)
	if err != nil {
		return nil, err
	}
	before, err := encode(&data)
	if err != nil {
		return nil, subscribe.Permanent(err)
	}
	if err := change(&data); err != nil {
		return nil, err
	}
	after, err := encode(&data)
	if err == nil && !bytes.Equal(before, after) {
		whole, err = merge[T](whole, before, after)
	}
	return whole, subscribe.Permanent(err)
}
