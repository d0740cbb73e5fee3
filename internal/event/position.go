// Package event defines how events are identified. It depends only on the standard library.
package event

import (
	"fmt"
	"strconv"
	"strings"
)

// Position identifies an event permanently: it does not change with a restart, a reconnect or a planned promotion.
//
// It uses the commit LSN, which is unique on its timeline. The LSN of the change itself would not work: rows of one COPY share it, and it is not
// monotonic across transactions.
type Position struct {
	SystemID string // system identifier of the Postgres cluster, from IDENTIFY_SYSTEM
	// Timeline is the timeline on which CommitLSN was written, not the server's current one. So events that are redelivered after a
	// promotion keep their positions.
	Timeline  uint32
	CommitLSN LSN // start of the commit record
	// Index is the zero-based number of the pgoutput change or transactional message within its transaction. It is counted before any filtering, so
	// changing walferry's configuration does not renumber events. A message with an array of events counts once for each.
	Index uint64
}

// MaxPosition is the maximum length of a formatted Position in bytes. The terms are system identifier, timeline, LSN, index and three slashes.
const MaxPosition = maxSystemID + 10 + 17 + 20 + 3

// maxSystemID is the number of digits of the largest system identifier.
const maxSystemID = 20

// AppendText appends sysid/timeline/commit LSN/index, for example
// 7312345678901234567/1/0/15A1DB3/0.
func (p Position) AppendText(b []byte) []byte {
	if p.IsRowName() {
		return strconv.AppendUint(append(b, rowPrefix...), p.Index, 10)
	}
	b = append(append(b, p.SystemID...), '/')
	b = append(strconv.AppendUint(b, uint64(p.Timeline), 10), '/')
	b = append(p.CommitLSN.AppendText(b), '/')
	return strconv.AppendUint(b, p.Index, 10)
}

func (p Position) String() string { return string(p.AppendText(nil)) }

// ParsePosition parses an event position. It accepts only the exact form that Position.AppendText writes.
func ParsePosition(text string) (Position, error) {
	// Any fault in a part shows in the comparison below.
	var p Position
	if name, isRowName := strings.CutPrefix(text, rowPrefix); isRowName {
		p.Index, _ = strconv.ParseUint(name, 10, 64)
	} else {
		p = parseParts(text)
	}
	var buffer [MaxPosition]byte
	isComplete := p.IsRowName() || p.SystemID != ""
	if isComplete && string(p.AppendText(buffer[:0])) == text {
		return p, nil
	}
	return Position{}, fmt.Errorf("%q is not a position such as 7312345678901234567/1/0/15A1DB3/0", text)
}

// parseParts returns the zero Position if the system identifier is not valid. It ignores other faults.
func parseParts(text string) Position {
	system, rest, _ := strings.Cut(text, "/")
	if _, err := strconv.ParseUint(system, 10, 64); err != nil || len(system) > maxSystemID {
		return Position{}
	}
	next := func(base, bits int) uint64 {
		var part string
		part, rest, _ = strings.Cut(rest, "/")
		n, _ := strconv.ParseUint(part, base, bits)
		return n
	}
	timeline := next(10, 32)
	high := next(16, 32)
	low := next(16, 32)
	return Position{SystemID: system, Timeline: uint32(timeline), CommitLSN: LSN(high<<32 | low), Index: next(10, 64)}
}

// InWAL reports whether p is a place in the WAL. A row that was read from its table has no position. If it becomes a dead letter, it gets one
// with the commit LSN 0/0, which only names that dead letter.
func (p Position) InWAL() bool { return p.CommitLSN != 0 }

// IsRowName reports whether p is a result of RowName.
func (p Position) IsRowName() bool { return p.Index != 0 && p == Position{Index: p.Index} }
