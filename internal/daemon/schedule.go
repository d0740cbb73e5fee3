package daemon

import (
	"time"

	"github.com/walferry/walferry/internal/lib/wait"
)

// schedule spaces the runs of a task. The first ones follow each other quickly, so that a new deployment soon has a result.
type schedule struct {
	first time.Duration // the pause after the first run; each later one is twice as long, up to every
	every time.Duration // the usual pause
	rest  time.Duration // a pause is at least this many times as long as the run before it, up to a day
	pause time.Duration
	next  time.Time
}

// overhead is the part of a run that is taken for waiting, and not for work.
const overhead = 5 * time.Second

func (s *schedule) due() bool { return !time.Now().Before(s.next) }

// run runs the task, and plans its next run.
func (s *schedule) run(task func() error) {
	began := time.Now()
	err := task()
	s.plan(time.Since(began), err)
}

// runWithRests is run for a task that must keep up with the writers. Its own rests do not lengthen the pause after it.
func (s *schedule) runWithRests(task func(*wait.Rests) error) {
	var rests wait.Rests
	began := time.Now()
	err := task(&rests)
	s.plan(time.Since(began)-rests.Total(), err)
}

func (s *schedule) plan(took time.Duration, err error) {
	rest := min(s.rest*(took-overhead), 24*time.Hour)
	if err != nil { // it may only have waited
		rest = min(rest, s.every)
	}
	s.pause = min(max(2*s.pause, s.first), s.every)
	s.next = time.Now().Add(max(s.pause, rest))
}
