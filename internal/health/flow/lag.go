package flow

import "time"

// Lag says since when events may have waited, if two samples in a row have shown no delivery. Otherwise it is zero.
type Lag struct {
	Since time.Time // the last sample that those events cannot be older than
	Seen  time.Time // the last sample
	// Longer says that they have waited at the first sample, so Since is too late.
	Longer bool
}

// lagMeter follows samples. Unlike a verdict, it counts the time of a pause, and not the time for which delivered WAL waits for its checkpoint.
type lagMeter struct {
	last Sample
	lag  Lag
}

// add returns the lag at s.
func (m *lagMeter) add(s *Sample) Lag {
	before := m.last
	m.last, m.lag.Seen = *s, s.At
	switch {
	case before.At.IsZero():
		m.lag.Since, m.lag.Longer = s.At, true
	case !s.undelivered(), !before.undelivered(), s.delivered() > before.delivered() && !s.locked():
		m.lag.Since, m.lag.Longer = before.At, false
	default:
		return m.lag
	}
	return Lag{}
}

// walPage is the size of a page of WAL. Flushed WAL that ends with a page may end inside of a record, which cannot be sent yet.
const walPage = 8192
