package kafkastate

import (
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/state"
)

// joiner puts the dead letters together that the sink has split into several
// records. It has the letters whose last part is still to come.
type joiner map[letterHash]*joinedValue

// joinedValue is the value of a dead letter, as far as its parts were read.
type joinedValue struct {
	wal   []byte
	parts int
	first int64 // the offset of the first part
	// oversized is true if the whole value would exceed the reader's limit. wal
	// then has only the first part.
	oversized bool
}

// add takes the next record of a dead letter. If that completes the letter, it
// returns the letter's value.
func (j joiner) add(letter letterHash, r *kgo.Record, limit state.ReadLimit) (_ joinedValue, complete bool) {
	number, total, isSplit := strings.Cut(header(r, headerPart), "/")
	if !isSplit {
		return joinedValue{wal: r.Value, first: r.Offset}, true
	}
	value := j[letter]
	// Part 1 always begins anew: a crash may have left the first parts of an
	// earlier attempt.
	if number == "1" || value == nil {
		value = &joinedValue{first: r.Offset, oversized: limit.Exceeded(leastSize(total, r))}
		j[letter] = value
	}
	value.parts++
	if value.parts == 1 || !value.oversized {
		value.wal = append(value.wal, r.Value...)
	}
	if number != total {
		return joinedValue{}, false
	}
	delete(j, letter)
	hasAllParts := strconv.Itoa(value.parts) == total
	return *value, hasAllParts
}

// leastSize returns a lower bound for the size of a value with so many parts.
// All parts but the last are as long as the first.
func leastSize(parts string, first *kgo.Record) int {
	n, _ := strconv.Atoi(parts) // without a number, the letter is never complete
	return (n - 1) * len(first.Value)
}
