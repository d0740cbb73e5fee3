package consume

import (
	"errors"
	"math/rand/v2"
	"time"
)

const (
	// witnesses is how many keys in a row must find something unavailable before all others wait too. So one key cannot stop the consumer.
	witnesses = 5
	// longestStall limits how late the end of an outage is noticed.
	longestStall = 5 * time.Second
)

// pause keeps workers from all lanes during an outage, except for one probe after each backoff.
type pause struct {
	cause  error // the latest result of a handler, if that was Unavailable
	keys   int   // witnesses so far
	on     bool
	probe  bool // one turn may begin
	probes int
	timer  *time.Timer
}

func (p *pause) closed() bool { return p.on && !p.probe }

// learn begins or ends the pause, by the results of a turn.
func (e *engine) learn(w *worker) {
	if w.reached || w.items[0].done.Load() {
		e.returns++
	}
	if w.reached && w.doubt { // a turn that began before the outage says nothing about its end
		if e.pause.on {
			e.pause.timer.Stop()
		}
		if e.pause.cause != nil {
			e.pause = pause{}
		}
	}
	if e.pause.on && w.doubt && w.after == nil && w.items[0].done.Load() { // the probe was skipped, and has shown nothing
		e.pause.probe = true
	}
	if w.after == nil || w.after.stalls == 0 {
		return
	}
	if e.pause.cause = w.after.err; w.after.stalls == 1 {
		e.pause.keys++
	}
	if !e.pause.on && e.pause.keys >= witnesses {
		e.awaitProbe()
	}
}

// awaitProbe pauses until the next probe. It does not wait for the last one, which may hang.
func (e *engine) awaitProbe() {
	if e.pause.on {
		e.pause.timer.Stop()
	}
	e.pause.on, e.pause.probe = true, false
	e.pause.probes++
	e.pause.timer = time.AfterFunc(e.cfg.delay(&setback{stalls: e.pause.probes}), func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.pause.probe = true
		e.hire()
	})
}

// delay returns how long a lane waits. Unless the handler has named the time, it has jitter, so that keys and instances do not try again together.
func (cfg *Config) delay(s *setback) time.Duration {
	d := cfg.backoff(s.failures, s.err)
	if _, named := errors.AsType[delayedError](s.err); named {
		return d
	}
	if s.stalls > 0 {
		d = min(cfg.backoff(s.stalls, nil), max(longestStall, cfg.MinBackoff))
	}
	least, most := d-d/4, d+min(d/4, cfg.MaxBackoff-d)
	return least + rand.N(most-least+1)
}

// backoff returns the pause after so many failures.
func (cfg *Config) backoff(failures int, err error) time.Duration {
	var delayed delayedError
	if errors.As(err, &delayed) {
		return delayed.after
	}
	pause := cfg.MinBackoff
	for range failures - 1 {
		if pause >= cfg.MaxBackoff/2 {
			return cfg.MaxBackoff
		}
		pause *= 2
	}
	return pause
}
