package guard

import (
	"time"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/replication"
)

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

// delivered grows when the broker has acknowledged more.
func (s *Sample) delivered() uint64 { return max(s.place(), uint64(s.Own.Delivered)) }

// walPage is the size of a page of WAL. Flushed WAL that ends with a page may end inside of a record, which cannot be sent yet.
const walPage = 8192

func (s *Sample) undelivered() bool {
	if s.Rows != nil {
		return s.Rows.Wait
	}
	at, end := event.LSN(s.delivered()), s.Slot.ServerLSN
	return !replication.Reached(at, end) && (end%walPage != 0 || end-at >= walPage)
}
