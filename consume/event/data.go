package event

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
)

// The methods that decode data return these errors if the event has none.
var (
	ErrTombstone  = errors.New("event: a tombstone has no data")
	ErrClaimCheck = errors.New("event: a claim check has no data, only a reference to its row")
)

func (e Event) absent() error {
	switch {
	case e.ClaimCheck != nil:
		return ErrClaimCheck
	case e.Tombstone:
		return ErrTombstone
	}
	return nil
}

// JSON decodes the data into v. Members that v lacks are ignored. Its errors quote no data, unlike those of encoding/json.
//
// JSON fails if the event is a tombstone or a claim check.
func (e Event) JSON(v any) error {
	if err := e.absent(); err != nil {
		return err
	}
	if string(bytes.TrimSpace(e.Data)) == "null" && e.quoted == nil {
		return fmt.Errorf("event: the data is null, which would leave %T empty", v)
	}
	err := json.Unmarshal(e.Data, v)
	if err == nil || e.quoted != nil && json.Unmarshal(e.quoted, v) == nil {
		return nil
	}
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		return fmt.Errorf("event: the data is not JSON, at byte %d", syntax.Offset)
	}
	if mismatch, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return fmt.Errorf("event: the data does not fit %T: want %v at byte %d", v, mismatch.Type, mismatch.Offset)
	}
	return fmt.Errorf("event: the data does not fit %T: an error of type %T", v, err)
}

// Binary returns the bytes of a bytea payload. That is Data, unless the format has put them into JSON as base64 without saying so.
func (e Event) Binary() ([]byte, error) {
	if err := e.absent(); err != nil || e.quoted == nil {
		return e.Data, err
	}
	data, err := base64.StdEncoding.AppendDecode([]byte{}, e.Data)
	if err != nil {
		return nil, fmt.Errorf("event: the data is no binary payload: %w", err)
	}
	return data, nil
}

// Avro returns the ID of the schema in the registry, and the bytes after it. The payload of a claim check has no ID, unless its
// writer has added one: use [Event.Binary] if the event has the header walferry-claim-check.
func (e Event) Avro() (schemaID int, data []byte, err error) {
	if data, err = e.Binary(); err != nil {
		return 0, nil, err
	}
	return unframe(data)
}

// Protobuf returns the encoded message, and the ID of its schema in the registry, or 0 if it has none.
func (e Event) Protobuf() (schemaID int, data []byte, err error) {
	// No message begins with a zero byte, because no field has the number 0.
	if data, err = e.Binary(); err != nil || len(data) == 0 || data[0] != 0 {
		return 0, data, err
	}
	if schemaID, data, err = unframe(data); err != nil {
		return 0, nil, err
	}
	indexes, n := binary.Varint(data) // they name the message within its schema
	for ; n > 0 && indexes > 0; indexes-- {
		data = data[n:]
		_, n = binary.Varint(data)
	}
	if n <= 0 || indexes < 0 {
		return 0, nil, errors.New("event: the data has no message indexes after its schema ID")
	}
	return schemaID, data[n:], nil
}

func unframe(data []byte) (schemaID int, rest []byte, err error) {
	if len(data) < 5 || data[0] != 0 {
		return 0, nil, errors.New("event: the data does not begin with a schema ID")
	}
	return int(binary.BigEndian.Uint32(data[1:])), data[5:], nil
}
