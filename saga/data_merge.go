package saga

// A step sees the data through its type, which may lack members or round numbers. So its change is a merge of three values:
//
//   - stored is the data,
//   - before is the data as the type encodes it before the step,
//   - after is the same after the step.
//
// Where before and after agree, stored stays as it is. A stored value is incomplete if before lacks a part of it.
//
// The three values do not show whether an element of an array or a value of a map was edited, or replaced by another one. Any member may be
// its identity. So an incomplete element or map value may only be filled in. The field of a struct is identified by its name, and may be edited.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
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
	addMembers = "add the missing members to the type, and use json.Number for numbers that it rounds"

	causeRemoved  = "it removes a value that the step's type does not hold completely: " + addMembers
	causeReplaced = "it removes, moves or overwrites an array element or a map value that the step's type does not hold completely, " +
		"or a member of one: " + addMembers
	causeCopied     = "it looks like a copy from or over a value that the step's type does not hold completely: " + addMembers
	causeTruncated  = "the array is longer than the step's type allows: use a slice"
	causeRounded    = "the step's type has rounded the number: use an integer type or json.Number"
	causeUnreadable = "the step's type would read something else from the result: give the type all members of that value, each spelled as in the data"
)

// change is what a step has done to one value.
type change struct {
	shape                 *shape
	stored, before, after any
}

func changeOf[T any](stored, before, after object) change {
	return change{newShape(reflect.TypeFor[T]()), stored, before, after}
}

// parts returns the changes of the members and elements that the value has before or after the step. An element has no name.
func (c change) parts() iter.Seq2[string, change] {
	return func(yield func(string, change) bool) {
		stored, before, after := c.objects()
		storedName := spelling(stored, before, after)
		for _, name := range namesOf(before, after) {
			inner, _ := c.member(name, storedName(name))
			if !yield(name, inner) {
				return
			}
		}
		_, old, changed := c.arrays()
		for i := range max(len(old), len(changed)) {
			if !yield("", c.element(i)) {
				return
			}
		}
	}
}

// objects returns nil for a value that is no object.
func (c change) objects() (stored, before, after object) {
	stored, _ = c.stored.(object)
	before, _ = c.before.(object)
	after, _ = c.after.(object)
	return stored, before, after
}

// arrays returns nil for a value that is no array.
func (c change) arrays() (stored, before, after array) {
	stored, _ = c.stored.(array)
	before, _ = c.before.(array)
	after, _ = c.after.(array)
	return stored, before, after
}

func (c change) member(name, storedName string) (inner change, isField bool) {
	stored, before, after := c.objects()
	s, isField := c.shape.member(name)
	return change{s, member(stored, storedName), member(before, name), member(after, name)}, isField
}

func (c change) element(i int) change {
	stored, before, after := c.arrays()
	return change{c.shape.element(), element(stored, i), element(before, i), element(after, i)}
}

// merge applies to the whole data what a step has changed in its part of it.
func merge[T any](whole, before, after []byte) ([]byte, error) {
	stored, storedErr := parseObject(whole)
	old, oldErr := parseObject(before)
	changed, changedErr := parseObject(after)
	if err := cmp.Or(storedErr, oldErr, changedErr); err != nil {
		return nil, err
	}
	root := changeOf[T](stored, old, changed)
	result, refused := mergeObject(root)
	if refused == nil {
		refused = checkCopies(root)
	}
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

func mergeValue(c change) (any, *refusedError) {
	if same(c.before, c.after) {
		return c.stored, nil
	}
	_, storedIsObject := c.stored.(object)
	_, beforeIsObject := c.before.(object)
	_, afterIsObject := c.after.(object)
	_, storedIsArray := c.stored.(array)
	_, afterIsArray := c.after.(array)
	wasReadAsObject := beforeIsObject && !storedIsArray // such as a struct that is absent or null
	hadMembers := storedIsObject || wasReadAsObject

	switch {
	case afterIsObject && hadMembers:
		return mergeObject(c)
	case afterIsArray && storedIsArray:
		return mergeArray(c)
	case c.isComplete():
		return c.after, nil
	case storedIsObject && c.after == absent{}: // omitzero leaves out a struct whose known members were cleared
		return mergeObject(c)
	case storedIsObject || storedIsArray:
		return nil, &refusedError{cause: causeRemoved}
	}
	return nil, &refusedError{cause: causeRounded}
}

func mergeObject(c change) (object, *refusedError) {
	stored, before, after := c.objects()
	merged := object{}
	maps.Copy(merged, stored)
	storedName := spelling(stored, before, after)
	for _, name := range namesOf(before, after) {
		key := storedName(name)
		inner, isField := c.member(name, key)
		if !isField && inner.mayBeReplaced() {
			return nil, &refusedError{member: name, cause: causeReplaced}
		}
		value, refused := mergeValue(inner)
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

// mergeArray merges the elements by their index. A complete element that has only moved keeps its stored form.
func mergeArray(c change) (array, *refusedError) {
	stored, before, after := c.arrays()
	if len(stored) > len(before) {
		return nil, &refusedError{cause: causeTruncated}
	}
	displaced := map[string]any{}
	for i := range stored {
		inner := c.element(i)
		if inner.mayBeReplaced() {
			return nil, &refusedError{cause: causeReplaced}
		}
		if !inner.onlyFillsIn() {
			displaced[textOf(before[i])] = stored[i]
		}
	}
	merged := make(array, len(after))
	for i := range after {
		inner := c.element(i)
		mayHaveMoved := len(displaced) > 0 && !same(inner.before, inner.after) && inner.isComplete()
		if mayHaveMoved {
			if form, moved := displaced[textOf(after[i])]; moved {
				merged[i] = form
				continue
			}
		}
		if i >= len(stored) {
			merged[i] = after[i]
			continue
		}
		value, refused := mergeValue(inner)
		if refused != nil {
			return nil, refused
		}
		merged[i] = value
	}
	return merged, nil
}

// mayBeReplaced reports whether what the type lacks of an element or a map value could end up in another one. A rounded number is left to
// mergeValue, which has better advice.
func (c change) mayBeReplaced() bool {
	_, isNumber := c.stored.(json.Number)
	editedNumber := isNumber && c.after != absent{}
	return !editedNumber && !c.onlyFillsIn() && !c.isComplete()
}

// onlyFillsIn reports whether the step has kept all values that were neither absent nor zero, each in its place.
func (c change) onlyFillsIn() bool {
	if c.stored == (absent{}) || same(c.before, c.after) {
		return true
	}
	switch c.before.(type) {
	case absent:
		return true
	case object, array:
		for _, inner := range c.parts() {
			if !inner.onlyFillsIn() {
				return false
			}
		}
		return reflect.TypeOf(c.before) == reflect.TypeOf(c.after)
	}
	return c.after != absent{} && c.shape.isZero(c.before)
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

// isComplete reports whether the type holds all of the stored value. It may write the value in another way, such as a time, or omit it.
func (c change) isComplete() bool {
	switch stored := c.stored.(type) {
	case object:
		before, _ := c.before.(object)
		storedName := spelling(stored, before, nil)
		held := make(map[string]bool, len(before))
		for name := range before {
			key := storedName(name)
			held[key] = true
			if inner, _ := c.member(name, key); !inner.isComplete() {
				return false
			}
		}
		for name := range stored {
			if !held[name] && !c.omits(name) {
				return false
			}
		}
	case array:
		if before, _ := c.before.(array); len(before) < len(stored) {
			return false
		}
		for i := range stored {
			if !c.element(i).isComplete() {
				return false
			}
		}
	case json.Number:
		if number, ok := c.before.(json.Number); ok {
			return sameNumber(number, stored)
		}
	}
	return true
}

// omits reports whether a stored member is missing from before only because it is zero, as with omitempty.
func (c change) omits(name string) bool {
	inner, isField := c.member(name, name)
	if !isField {
		return false
	}
	if inner.shape.isZero(inner.stored) {
		return true
	}
	_, isObject := inner.stored.(object)
	return isObject && inner.isComplete()
}

// namesOf returns the names that either object has, sorted.
func namesOf(a, b object) []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(names)
	return slices.Compact(names)
}
