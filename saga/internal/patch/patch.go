// Package patch makes and applies JSON merge patches (RFC 7396). With them, a participant changes the members that it knows of a saga's
// data, and all others stay. Numbers keep their digits.
package patch

import (
	"bytes"
	"encoding/json"
	"errors"
	"reflect"
)

type object = map[string]any

// Diff returns the patch that turns one JSON object into another, or nil if their bytes are equal.
func Diff(before, after []byte) ([]byte, error) {
	if bytes.Equal(before, after) {
		return nil, nil
	}
	return combine(before, after, diff)
}

// Apply returns a JSON object with the changes of a patch.
func Apply(target, patch []byte) ([]byte, error) { return combine(target, patch, apply) }

func combine(a, b []byte, operation func(a, b object) object) ([]byte, error) {
	var operands [2]object
	for i, text := range [][]byte{a, b} {
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.UseNumber()
		err := decoder.Decode(&operands[i])
		if err != nil || operands[i] == nil {
			return nil, errors.New("not a JSON object") // err may quote the data
		}
	}
	return json.Marshal(operation(operands[0], operands[1]))
}

func diff(before, after object) object {
	patch := object{}
	for name := range before {
		if _, kept := after[name]; !kept {
			patch[name] = nil
		}
	}
	for name, value := range after {
		if reflect.DeepEqual(before[name], value) {
			continue
		}
		if inner, ok := value.(object); ok {
			old, _ := before[name].(object)
			value = diff(old, inner)
		}
		patch[name] = value
	}
	return patch
}

func apply(target, patch object) object {
	if target == nil {
		target = object{}
	}
	for name, value := range patch {
		switch value := value.(type) {
		case nil:
			delete(target, name)
		case object:
			old, _ := target[name].(object)
			target[name] = apply(old, value)
		default:
			target[name] = value
		}
	}
	return target
}
