package debezium

import "slices"

// scratch is the memory for the expanded JSON of one event. A step uses it again for the next event.
type scratch struct {
	values  arena[value]
	schemas arena[schema]
	fields  arena[field]
}

func (s *scratch) reset() {
	s.values.reset()
	s.schemas.reset()
	s.fields.reset()
}

// maxArena is how many elements an arena hands out between two resets. Further ones are allocated, so that a huge payload leaves little behind.
const maxArena = 1024

// arena hands out slices that are valid until its next reset.
type arena[T any] []T

// take returns n zero elements, without spare capacity.
func (a *arena[T]) take(n int) []T {
	start, end := len(*a), len(*a)+n
	if end > maxArena {
		return make([]T, n)
	}
	*a = slices.Grow(*a, n)[:end] // if this moves the arena, earlier slices keep the old array
	return (*a)[start:end:end]
}

func (a *arena[T]) reset() {
	clear(*a)
	*a = (*a)[:0]
}
