package saga

import (
	"slices"
	"strconv"
)

// mergeArray merges the elements by their index, if they are still the same elements. Otherwise nobody can tell to which element an
// unknown member belongs, so the type must have them all.
func mergeArray(stored, before, after array) (array, *refusedError) {
	if len(stored) > len(before) { // the type is an array of a fixed length
		return nil, &refusedError{cause: causeRemoved}
	}
	if !staysInPlace(before, after) {
		if !isComplete(before, stored) {
			return nil, &refusedError{cause: causeMoved}
		}
		return rearrange(stored, before, after), nil
	}
	merged := slices.Clone(after)
	for i := range stored {
		value, refused := mergeValue(stored[i], before[i], after[i])
		if refused != nil {
			return nil, refused
		}
		merged[i] = value
	}
	return merged, nil
}

// rearrange returns after, with each unchanged element in its stored form.
func rearrange(stored, before, after array) array {
	forms := map[string]array{}
	for i := range stored {
		key := textOf(before[i])
		forms[key] = append(forms[key], stored[i])
	}
	result := slices.Clone(after)
	for i := range after {
		key := textOf(after[i])
		if unused := forms[key]; len(unused) > 0 {
			result[i] = unused[0]
			forms[key] = unused[1:]
		}
	}
	return result
}

// trait is a value by which an element may be recognized: a string, a number or true, at some place inside the element.
type trait struct {
	path  string
	value any
}

type traits map[trait]bool

func traitsOf(value any) traits {
	all := traits{}
	all.collect("", value)
	return all
}

func (all traits) collect(path string, value any) {
	switch value := value.(type) {
	case absent:
	case object:
		for name, inner := range value {
			all.collect(path+strconv.Quote(name), inner)
		}
	case array:
		for i, inner := range value {
			all.collect(path+"/"+strconv.Itoa(i), inner)
		}
	default:
		if !isZero(value) {
			all[trait{path, value}] = true
		}
	}
}

// split returns the traits that other has too, and the rest.
func (all traits) split(other traits) (shared, rest []trait) {
	for t := range all {
		if other[t] {
			shared = append(shared, t)
		} else {
			rest = append(rest, t)
		}
	}
	return shared, rest
}

// staysInPlace reports whether each element of before is at the same index of after, perhaps edited. That is assumed unless
//
//   - the element, or a trait that it has lost, turns up at another index: it may have moved, or
//   - it has lost a trait, and those that it keeps do not tell it from the other elements: it may have been replaced.
//
// So an element that keeps a unique value, such as an ID, is never mistaken for another.
func staysInPlace(before, after array) bool {
	if len(after) < len(before) {
		return false
	}
	arrived := map[string]bool{}
	gained := traits{}
	for i := range after {
		old := element(before, i)
		if same(old, after[i]) {
			continue
		}
		arrived[textOf(after[i])] = true
		_, fresh := traitsOf(after[i]).split(traitsOf(old))
		for _, t := range fresh {
			gained[t] = true
		}
	}
	index := indexTraits(before)
	for i := range before {
		if same(before[i], after[i]) {
			continue
		}
		kept, lost := traitsOf(before[i]).split(traitsOf(after[i]))
		moved := arrived[textOf(before[i])] || slices.ContainsFunc(lost, func(t trait) bool { return gained[t] })
		replaced := len(lost) > 0 && !index.identifies(kept)
		if moved || replaced {
			return false
		}
	}
	return true
}

// traitIndex has the elements that have each trait. Elements that are the same count as one.
type traitIndex map[trait][]traits

func indexTraits(elements array) traitIndex {
	index := traitIndex{}
	seen := map[string]bool{}
	for _, value := range elements {
		key := textOf(value)
		if seen[key] {
			continue
		}
		seen[key] = true
		all := traitsOf(value)
		for t := range all {
			index[t] = append(index[t], all)
		}
	}
	return index
}

// identifies reports whether exactly one element has all of these traits.
func (index traitIndex) identifies(wanted []trait) bool {
	if len(wanted) == 0 {
		return false
	}
	rarest := slices.MinFunc(wanted, func(a, b trait) int { return len(index[a]) - len(index[b]) })
	matches := 0
	for _, candidate := range index[rarest] {
		if !slices.ContainsFunc(wanted, func(t trait) bool { return !candidate[t] }) {
			matches++
		}
	}
	return matches == 1
}
