package saga

// A reply has the changes of a step as a merge patch, which replaces arrays as a whole. The coordinator cannot see whether the participant
// has known all that was in them: release 0.4.0 did not check that, and a participant in another language may not. So it refuses changes
// that look like a loss, unless the reply says that they are lossless.

import (
	"cmp"
	"encoding/json"
	"errors"
	"strconv"
	"strings"

	"github.com/walferry/walferry/saga/internal/patch"
)

const lossRemedy = `cancel or resolve this saga, and upgrade the participant or see "lossless" in the saga protocol`

var (
	errDropped = errors.New("they drop a member from the elements of an array: " + lossRemedy)
	errRounded = errors.New("they round a number: " + lossRemedy)
)

// changesOf returns the patch from the data of a command to that of its barrier. If the patch looks like a loss, lossless says that it is
// none. That needs a new merge, because an earlier release may have written the barrier.
func changesOf[T any](sent, stored []byte) (changes []byte, lossless bool, err error) {
	changes, err = patch.Diff(sent, stored)
	if changes == nil || err != nil {
		return nil, false, err
	}
	old, oldErr := parseObject(sent)
	changed, changedErr := parseObject(stored)
	if err := cmp.Or(oldErr, changedErr); err != nil || findLoss(old, changed) == nil {
		return changes, false, err
	}
	before, beforeErr := partOf[T](sent)
	after, afterErr := partOf[T](stored)
	merged, refused := mergeObject(changeOf[T](old, before, after))
	mergeable := beforeErr == nil && afterErr == nil && refused == nil
	return changes, mergeable && same(merged, changed), nil
}

// applyChanges returns the data with the changes of a reply.
func applyChanges[T any](data, changes []byte, lossless bool) ([]byte, error) {
	patched, err := patch.Apply(data, changes)
	if err != nil {
		return nil, err
	}
	if _, err := decode[T](patched); err != nil {
		return nil, err
	}
	old, oldErr := parseObject(data)
	named, namedErr := parseObject(changes)
	changed, changedErr := parseObject(patched)
	if err := cmp.Or(checkSize(patched), oldErr, namedErr, changedErr); err != nil {
		return nil, err
	}
	if err := checkNames[T](old, named, changed); err != nil || lossless {
		return patched, err
	}
	return patched, findLoss(old, changed)
}

// findLoss returns an error if a value looks as if it had passed through a type that cannot hold it.
func findLoss(old, changed any) error {
	switch old := old.(type) {
	case object:
		members, _ := changed.(object)
		for _, name := range namesOf(old, nil) {
			if err := findLoss(old[name], member(members, name)); err != nil {
				return err
			}
		}
	case array:
		if elements, ok := changed.(array); ok && !same(old, elements) {
			return contentsOf(old).findLoss(contentsOf(elements))
		}
	case json.Number:
		if number, ok := changed.(json.Number); ok && number != old && isRounded(number, old) {
			return errRounded
		}
	}
	return nil
}

// contents is what the elements of an array have, in any order. A path consists of names in lower case, and has no indexes.
type contents struct {
	objects map[string]int // by path
	members map[place]int  // how many of those objects have the member with a value that is not zero
	numbers map[json.Number]bool
}

type place struct{ path, name string }

func contentsOf(elements array) contents {
	c := contents{objects: map[string]int{}, members: map[place]int{}, numbers: map[json.Number]bool{}}
	c.add("", elements)
	return c
}

func (c contents) add(path string, value any) {
	switch value := value.(type) {
	case object:
		c.objects[path]++
		for name, inner := range value {
			at := place{path, strings.ToLower(name)}
			count := c.members[at] // a member that is only zero gets the count 0
			if !isZero(inner) {
				count++
			}
			c.members[at] = count
			c.add(path+strconv.Quote(at.name), inner)
		}
	case array:
		for _, inner := range value {
			c.add(path, inner)
		}
	case json.Number:
		c.numbers[value] = true
	}
}

func (c contents) findLoss(changed contents) error {
	for at, count := range c.members {
		_, remains := changed.members[at]
		ownersRemoved := changed.objects[at.path] <= c.objects[at.path]-count
		if count > 0 && !remains && !ownersRemoved {
			return errDropped
		}
	}
	vanished := map[float64]json.Number{}
	for number := range c.numbers {
		if !changed.numbers[number] {
			vanished[toFloat(number)] = max(vanished[toFloat(number)], number)
		}
	}
	for number := range changed.numbers {
		exact, similar := vanished[toFloat(number)]
		if similar && isRounded(number, exact) {
			return errRounded
		}
	}
	return nil
}
