package model

import (
	"slices"
	"time"
)

// longestPeriod is more than the length of any period of the totals. They are merged only if a table has far more than here.
const longestPeriod = 10 * time.Minute

// BeginMove forgets the last audit, because any step since may have changed the rows. Only a later one limits what the move repeats.
func (m *Model) BeginMove() { m.verified = 0 }

// IsVerified reports whether the last audit has verified all rows that existed then.
func (m *Model) IsVerified() bool { return m.verified > 0 }

// survivesMove reports whether the totals prove the delivery of e on another cluster: its period was verified, and has not changed since.
// A readable broker has a stricter rule, and may have lost what the totals count.
func (m *Model) survivesMove(e *Event) bool {
	sharesPeriod := func(other *Event) bool { return other.Table == e.Table && other.At.Sub(e.At).Abs() < longestPeriod }
	changed := e.Expires || slices.ContainsFunc(m.events[m.verified:], sharesPeriod) // an interrupted prune makes its periods unknown
	return !m.Readable && e.N <= m.verified && !changed
}
