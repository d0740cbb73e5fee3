package saga

// A step sees the data through its type, which may lack members or round numbers. So its change is a merge of three values:
//
//   - stored is the data,
//   - before is the data as the type encodes it before the step,
//   - after is the same after the step.
//
// Where before and after agree, stored stays as it is.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// refusedError says why a change cannot be merged without a loss.
type refusedError struct {
	member string // of the outermost object
	cause  string
}

func (e *refusedError) Error() string {
	return fmt.Sprintf("the change to %s is refused, because %s", cmp.Or(e.member, "the data"), e.cause)
}

const (
	causeRemoved = "it removes a value that the step's type does not hold completely: add the missing members to the type"
	causeMoved   = "it removes, moves or replaces elements that the step's type does not hold completely: add the missing members to the type, " +
		"or edit the elements in place"
	causeRounded    = "the step's type has rounded the number: use an integer type or json.Number"
	causeUnreadable = "the step's type would read something else from the result: give the type all members of that value, each spelled as in the data"
)

// merge applies to the whole data what a step has changed in its part of it.
func merge[T any](whole, before, after []byte) ([]byte, error) {
	stored, storedErr := parseObject(whole)
	old, oldErr := parseObject(before)
	changed, changedErr := parseObject(after)
	if err := cmp.Or(storedErr, oldErr, changedErr); err != nil {
		return nil, err
	}
	result, refused := mergeObject(stored, old, changed)
	if refused != nil {
		return nil, withoutData[T](refused)
	}
	merged, err := encode(result)
	if err != nil {
		return nil, err
	}
	return merged, checkReadsAs[T](merged, after)
}

// checkReadsAs makes sure that Undo will get the data as Do has left it.
func checkReadsAs[T any](merged, after []byte) error {
	got, gotErr := partOf[T](merged)
	want, wantErr := partOf[T](after)
	if err := cmp.Or(gotErr, wantErr); err != nil {
		return err
	}
	for _, name := range namesOf(got, want) {
		if !same(member(got, name), member(want, name)) {
			return withoutData[T](&refusedError{member: name, cause: causeUnreadable})
		}
	}
	return nil
}

// withoutData leaves out the name of the member unless T declares it. The keys of a map are data.
func withoutData[T any](refused *refusedError) error {
	_, custom := any(new(T)).(json.Marshaler)
	if custom || reflect.TypeFor[T]().Kind() != reflect.Struct {
		refused.member = ""
	}
	return refused
}

// partOf returns what T holds of the data.
func partOf[T any](whole []byte) (object, error) {
	data, err := decode[T](whole)
	if err != nil {
		return nil, err
	}
	text, err := encode(&data)
	if err != nil {
		return nil, err
	}
	return parseObject(text)
}

func mergeValue(stored, before, after any) (any, *refusedError) {
	if same(before, after) {
		return stored, nil
	}
	storedObject, storedIsObject := stored.(object)
	beforeObject, beforeIsObject := before.(object)
	afterObject, afterIsObject := after.(object)
	storedArray, storedIsArray := stored.(array)
	beforeArray, _ := before.(array)
	afterArray, afterIsArray := after.(array)
	_, storedIsNumber := stored.(json.Number)
	_, beforeIsNumber := before.(json.Number)

	switch {
	case afterIsObject && (storedIsObject || beforeIsObject && !storedIsArray):
		return mergeObject(storedObject, beforeObject, afterObject)
	case afterIsArray && storedIsArray:
		return mergeArray(storedArray, beforeArray, afterArray)
	case isComplete(before, stored):
		return after, nil
	case storedIsObject && after == absent{}: // omitzero leaves out a struct whose known members were cleared
		return mergeObject(storedObject, beforeObject, nil)
	case storedIsObject || storedIsArray:
		return nil, &refusedError{cause: causeRemoved}
	case storedIsNumber && beforeIsNumber:
		return nil, &refusedError{cause: causeRounded}
	}
	return after, nil // the type has only written the old value in another way, such as a time
}

func mergeObject(stored, before, after object) (object, *refusedError) {
	merged := object{}
	maps.Copy(merged, stored)
	storedName := spelling(stored, before, after)
	for _, name := range namesOf(before, after) {
		key := storedName(name)
		value, refused := mergeValue(member(stored, key), member(before, name), member(after, name))
		switch {
		case refused != nil:
			refused.member = name
			return nil, refused
		case value == absent{}:
			delete(merged, key)
		default:
			merged[key] = value
		}
	}
	return merged, nil
}

// spelling returns a function that finds the stored name for a name of the type. encoding/json ignores the case of a struct's fields.
func spelling(stored, before, after object) func(string) string {
	unmatched := map[string]string{}
	for name := range stored {
		_, inBefore := before[name]
		_, inAfter := after[name]
		if !inBefore && !inAfter {
			lower := strings.ToLower(name)
			unmatched[lower] = max(unmatched[lower], name) // encoded, the greatest comes last, and wins
		}
	}
	return func(name string) string {
		if _, exact := stored[name]; exact {
			return name
		}
		return cmp.Or(unmatched[strings.ToLower(name)], name)
	}
}

// isComplete reports whether a type's encoding of a stored value has all that the value has.
func isComplete(part, stored any) bool {
	switch stored := stored.(type) {
	case absent:
		return true
	case object:
		members, ok := part.(object)
		storedName := spelling(stored, members, nil)
		held := map[string]bool{}
		for name, value := range members {
			key := storedName(name)
			held[key] = isComplete(value, member(stored, key))
		}
		for name := range stored {
			ok = ok && held[name]
		}
		return ok
	case array:
		elements, ok := part.(array)
		for i, value := range stored {
			ok = ok && isComplete(element(elements, i), value)
		}
		return ok
	case json.Number:
		number, ok := part.(json.Number)
		return ok && sameNumber(number, stored)
	}
	return same(part, stored)
}

// namesOf returns the names that either object has, sorted.
func namesOf(a, b object) []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(names)
	return slices.Compact(names)
}
