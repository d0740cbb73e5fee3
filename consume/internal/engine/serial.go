package engine

import "time"

// If handlers take less time than the engine's lock, one worker is faster than several. So the engine is serial while a worker does
// sampleTurns turns in sampleTime: no further worker is started, and one that meets another at the lock becomes idle. If a handler then
// blocks, other keys wait for at most serialTime.
const (
	sampleTurns = 128
	sampleTime  = 256 * time.Microsecond
	serialTime  = time.Millisecond
)

// countTurn counts a turn of a worker, and begins or extends the serial mode. The caller holds e.mu.
func (e *Engine[R]) countTurn(w *worker[R]) {
	w.turns++
	if w.turns%sampleTurns != 0 {
		return
	}
	began := w.sampleBegan
	w.sampleBegan = time.Now()
	if w.sampleBegan.Sub(began) > sampleTime {
		return
	}
	e.serial = true
	if e.serialEnd != nil {
		e.serialEnd.Reset(serialTime)
		return
	}
	e.serialEnd = time.AfterFunc(serialTime, func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.serial = false
		e.startWorker()
	})
}

// IsSerial reports whether handlers are so quick that one worker does all the work.
func (e *Engine[R]) IsSerial() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.serial
}
