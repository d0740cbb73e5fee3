package audit

import (
	"cmp"
	"time"
)

const (
	leastStep = 256                    // rows
	stepTime  = 100 * time.Millisecond // how long Postgres should work on a step
	stepRest  = 4                      // how many times as long as a step the scanner rests after it
)

// pace chooses the steps of a scan in the background.
type pace struct {
	rows    int           // of the next step
	fastest time.Duration // of the steps so far. It estimates the round trips, which a smaller step would not save
}

// after plans the next step, and returns the pause before it. recent says that the step has ended at a row that was
// written during the scan. Such rows are read at full speed, because a scan that is slower than the writers would never
// end.
func (p *pace) after(took time.Duration, recent bool) time.Duration {
	p.fastest = min(cmp.Or(p.fastest, took), took)
	if recent {
		p.rows *= 2
		return 0
	}
	fitting := int(time.Duration(p.rows) * (p.fastest + stepTime) / (took + 1))
	p.rows = max(min(2*p.rows, fitting), leastStep)
	return stepRest * took
}
