package amqpfields

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/jsonscan"
	"github.com/walferry/walferry/internal/route"
)

const (
	maxDepth = 16        // consumers decode nested values by recursion
	maxTyped = 128 << 10 // bytes of JSON; a frame has no room for more, and decoding takes many times as much memory

	// The bytes of a value on the wire: one for its type, and a length or a number.
	sizeOfType, sizeOfLength, sizeOfNumber = 1, 4, 8
)

// TypedStep returns the step that lists in route.Message.Typed the headers which are members of the headers column, and no strings there.
// It must follow route.RoleSteps.
func TypedStep(column string) route.Step {
	role := decode.Role("headers")
	return func(_ context.Context, m *route.Message, ev *decode.Event) error {
		object := ev.Value(role)
		if object == nil {
			return nil
		}
		var room [8]jsonscan.Member
		members, _ := jsonscan.Members(room[:], object) // route.RoleSteps has checked it
		for _, member := range members {
			name := string(member.Name)
			value, _ := m.Header(name)
			if member.Value[0] == '"' || !bytes.Equal(value, member.Value) || staysText(name, ev) {
				continue
			}
			if _, _, err := Decode[map[string]any](value); err != nil {
				return &route.PoisonError{Kind: route.Format, Column: column, Reason: fmt.Sprintf("a member of %s cannot be a typed header: %v", column, err)}
			}
			m.Typed = append(m.Typed, name)
		}
		return nil
	}
}

// staysText reports whether a header comes from another column, or belongs to a format.
func staysText(name string, ev *decode.Event) bool {
	return name == event.HeaderID || name == "content-type" || strings.HasPrefix(name, "ce_") || strings.HasPrefix(name, "cloudEvents") ||
		slices.ContainsFunc(ev.Headers, func(h decode.Header) bool { return h.Key == name })
}

// Decode returns a JSON value as nil, bool, int32, int64, float64, string, []any or Table, and an upper bound of its size on the wire.
// Its errors show no part of the value.
func Decode[Table ~map[string]any](text []byte) (value any, size int, err error) {
	if len(text) > maxTyped {
		return nil, 0, fmt.Errorf("it has more than %d bytes", maxTyped)
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if decoder.Decode(&value) != nil {
		return nil, 0, errors.New("it is not JSON")
	}
	value, err = convert[Table](value, 0, &size)
	return value, size, err
}

func convert[Table ~map[string]any](value any, depth int, size *int) (_ any, err error) {
	if depth > maxDepth {
		return nil, fmt.Errorf("it is nested more than %d levels deep", maxDepth)
	}
	*size += sizeOfType + sizeOfLength
	switch v := value.(type) {
	case string:
		*size += len(v)
	case json.Number:
		*size += sizeOfNumber - sizeOfLength
		return number(v)
	case []any:
		for i := range v {
			if v[i], err = convert[Table](v[i], depth+1, size); err != nil {
				return nil, err
			}
		}
	case map[string]any:
		for _, name := range slices.Sorted(maps.Keys(v)) { // so that an event always has the same reason
			if len(name) > maxShortString {
				return nil, fmt.Errorf("a name in it has more than %d bytes", maxShortString)
			}
			*size += 1 + len(name)
			if v[name], err = convert[Table](v[name], depth+1, size); err != nil {
				return nil, err
			}
		}
		return Table(v), nil
	}
	return value, nil
}

// number chooses 32 bits for a whole number if they suffice, as the clients for Java and Python do.
func number(text json.Number) (any, error) {
	whole, err := text.Int64()
	switch {
	case err == nil && math.MinInt32 <= whole && whole <= math.MaxInt32:
		return int32(whole), nil
	case err == nil:
		return whole, nil
	}
	fraction, err := text.Float64()
	if err != nil || !strings.ContainsAny(string(text), ".eE") {
		return nil, errors.New("a number in it needs more than 64 bits")
	}
	return fraction, nil
}
