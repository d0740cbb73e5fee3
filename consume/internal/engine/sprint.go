package engine

import "time"

// If handlers take less time than the engine's lock, one worker is faster than several. So while a worker does lap turns in lapTime, nobody
// is hired, and workers that meet another at the lock leave. If a handler then blocks, other keys wait for at most sprintTime.
const (
	lap        = 128
	lapTime    = 256 * time.Microsecond
	sprintTime = time.Millisecond
)

// pace counts a turn of a worker, and begins or extends the sprint.
func (e *Engine[R]) pace(w *worker[R]) {
	w.turns++
	if w.turns%lap != 0 {
		return
	}
	began := w.lapBegan
	w.lapBegan = time.Now()
	if w.lapBegan.Sub(began) > lapTime {
		return
	}
	e.sprinting = true
	if e.sprintEnd != nil {
		e.sprintEnd.Reset(sprintTime)
		return
	}
	e.sprintEnd = time.AfterFunc(sprintTime, func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.sprinting = false
		e.hire()
	})
}

// Sprints reports whether handlers are so quick that one worker does all the work.
func (e *Engine[R]) Sprints() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.sprinting
}
