package saga

import (
	"errors"
	"reflect"
	"strings"
)

// encoding/json ignores the case of a name when it fills a struct. If an object has both cents and Cents, a step in Go reads only one of
// them. So a change that spells a name differently than the data would be stored, and yet have no effect.

var errOtherCase = errors.New("a name in them differs only in case from another member: cancel or resolve this saga, " +
	"and spell the name as the data does. If both are keys of a map, declare that map in the coordinator's type")

// checkNames refuses changes with a new name that a struct cannot tell from another one. patched is old with the changes.
func checkNames[T any](old, changes, patched object) error {
	root := newShape(reflect.TypeFor[T]())
	if root.kind() == reflect.Map { // the steps may still read the data into structs
		root = &shape{inner: root.element()}
	}
	if hasAmbiguousName(root, old, changes, patched) {
		return errOtherCase
	}
	return nil
}

func hasAmbiguousName(s *shape, old, changes, patched any) bool {
	switch changes := changes.(type) {
	case object:
		oldMembers, _ := old.(object)
		patchedMembers, _ := patched.(object)
		spellings := spellingsOf(patchedMembers)
		for name, change := range changes {
			_, existed := oldMembers[name]
			for _, other := range spellings[foldCase(name)] {
				if !existed && !s.tellsApart(name, other) {
					return true
				}
			}
			inner, _ := s.member(name)
			if hasAmbiguousName(inner, oldMembers[name], change, patchedMembers[name]) {
				return true
			}
		}
	case array: // it replaces the old one as a whole
		oldElements, _ := old.(array)
		for i, changed := range changes {
			if hasAmbiguousName(s.element(), element(oldElements, i), changed, changed) {
				return true
			}
		}
	}
	return false
}

// spellingsOf groups the names of an object by [foldCase].
func spellingsOf(members object) map[string][]string {
	spellings := make(map[string][]string, len(members))
	for name := range members {
		folded := foldCase(name)
		spellings[folded] = append(spellings[folded], name)
	}
	return spellings
}

// foldCase also joins letters that have only their capital in common, such as s and ſ, as encoding/json does.
func foldCase(name string) string { return strings.ToLower(strings.ToUpper(name)) }
