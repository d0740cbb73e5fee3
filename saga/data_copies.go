package saga

import (
	"encoding/json"
	"reflect"
)

// A step can copy only what its type holds. The copy of an incomplete value would lack the rest, and a copy over an incomplete value would
// inherit the rest of that value. A copy is recognized by its content: a changed value equals one that the step has read elsewhere.

// original is a value that a step has read, and may have copied.
type original struct {
	goType reflect.Type // nil matches the values in interfaces, and all numbers
	text   string
}

// originals says for each original whether it is incomplete in some place.
type originals map[original]bool

// checkCopies refuses a change that looks like a copy from or over an incomplete value.
func checkCopies(root change) *refusedError {
	if root.isComplete() {
		return nil
	}
	all := originals{}
	all.collect(root)
	return all.check(root, false)
}

// originalOf ignores the values that are always complete.
func originalOf(s *shape, value any) (key original, ok bool) {
	switch value.(type) {
	case object, array:
		return original{s.goType, textOf(value)}, !isZero(value) || s.kind() == reflect.Struct
	case json.Number:
		return original{nil, textOf(value)}, true
	}
	return original{}, false
}

func (all originals) collect(c change) {
	if key, ok := originalOf(c.shape, c.before); ok {
		incomplete := !c.isComplete()
		untyped := original{nil, key.text}
		all[key] = all[key] || incomplete
		all[untyped] = all[untyped] || incomplete
	}
	for _, inner := range c.parts() {
		all.collect(inner)
	}
}

func (all originals) check(c change, inCollection bool) *refusedError {
	if same(c.before, c.after) {
		return nil
	}
	_, storedIsObject := c.stored.(object)
	filledIn := inCollection && storedIsObject && c.onlyFillsIn() // elements and map values often become alike in that way
	if !filledIn && all.isLossyCopy(c) {
		if _, isNumber := c.after.(json.Number); isNumber {
			return &refusedError{cause: causeRounded}
		}
		return &refusedError{cause: causeCopied}
	}
	isCollection := c.shape.kind() != reflect.Struct
	for name, inner := range c.parts() {
		if refused := all.check(inner, isCollection); refused != nil {
			refused.member = name
			return refused
		}
	}
	return nil
}

func (all originals) isLossyCopy(c change) bool {
	key, ok := originalOf(c.shape, c.after)
	fromIncomplete, wasRead := all[key]
	if !ok || !wasRead {
		return false
	}
	overIncomplete := !c.isComplete()
	return fromIncomplete || overIncomplete
}
