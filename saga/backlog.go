package saga

import (
	"sync"
	"time"
)

// backlog is what one instance of a coordinator knows of its last outage, and of the sagas that this has delayed. All instances get
// notices and replies, so they need not share it. A restart costs a delayed saga one of its two chances.
type backlog struct {
	mu           sync.Mutex
	began, ended time.Time          // of the outage
	answered     map[string]answers // by step
}

// answers has the times of the last awaited replies of a step.
type answers struct{ anySaga, delayedSaga time.Time }

// evidence tells whether the silence of a step is due to the coordinator's own side.
type evidence struct {
	noticeTook  time.Duration
	outage      time.Duration
	outageEnded time.Time
	answered    answers
}

// noteNotice takes the way of a slow notice as an outage, and joins outages that overlap.
func (b *backlog) noteNotice(s *step, written, now time.Time) evidence {
	b.mu.Lock()
	defer b.mu.Unlock()
	took := now.Sub(written)
	if s.isDelayedBy(took) {
		isAnotherOutage := written.After(b.ended)
		if isAnotherOutage || written.Before(b.began) {
			b.began = written
		}
		b.ended = now
	}
	return evidence{noticeTook: took, outage: b.ended.Sub(b.began), outageEnded: b.ended, answered: b.answered[s.Name]}
}

func (b *backlog) noteAnswer(s *step, isDelayed bool, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.answered == nil {
		b.answered = map[string]answers{}
	}
	last := b.answered[s.Name]
	last.anySaga = now
	if isDelayed {
		last.delayedSaga = now
	}
	b.answered[s.Name] = last
}
