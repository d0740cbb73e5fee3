package sim

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/walferry/walferry/internal/testkit/walsender"
)

// catchUp is the part of a profile that makes backlogs, and has them read by copies of the slot. The zero value is catch_up: off.
type catchUp struct {
	readers       int
	slots         int           // max_replication_slots
	tempLimit     int           // temp_file_limit
	padding       int           // bytes of WAL without events after a step of the load, on average
	restartPoints int           // one of so many records of padding is followed by one
	decoding      time.Duration // what a range takes at least. The backlog grows meanwhile, and faults strike
	failing       int           // one of so many ranges fails; 0: none
	late          time.Duration // when the first process starts
}

// boundary is what the ends of ranges are multiples of.
const boundary = 64 << 10

// newCatchUp turns the catch-up on for a third of the seeds.
func newCatchUp(r *rand.Rand) catchUp {
	if r.IntN(3) > 0 {
		return catchUp{}
	}
	return catchUp{
		readers: 1 + r.IntN(3), slots: pick(r, 5, 6, 10, 10), tempLimit: pick(r, 1<<20, 512<<20, 512<<20),
		padding: pick(r, 30<<10, 60<<10, 120<<10), restartPoints: pick(r, 1, 1, 2, 8),
		decoding: pick(r, 0, 20*time.Millisecond, 100*time.Millisecond, 200*time.Millisecond), late: upTo(r, 1500*time.Millisecond),
		failing: pick(r, 0, 0, 5),
	}
}

// keys is the part of the configuration.
func (c catchUp) keys() string {
	if c.readers == 0 {
		return "catch_up: off"
	}
	return fmt.Sprintf("catch_up: auto, catch_up_after: 256KiB, catch_up_readers: %d", c.readers)
}

// copies is the part of the server.
func (w *world) copies() *walsender.Copies {
	c := w.profile.catchUp
	if c.readers == 0 {
		return nil
	}
	return &walsender.Copies{Slots: c.slots, TempLimit: c.tempLimit, OnRange: w.decoded}
}

// pad writes WAL without events. Half of the time it stops just before a boundary, which then cuts through the next transactions.
func (h *history) pad(r *rand.Rand) {
	c, pg := h.world.profile.catchUp, h.world.pg
	if c.readers == 0 {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for end := pg.WALEnd() + lsn(r.IntN(2*c.padding)); pg.WALEnd() < end; {
		h.places[pg.AdvanceWAL(r.IntN(boundary/2))] = true
		if r.IntN(c.restartPoints) == 0 {
			h.places[pg.LogRestartPoint()] = true
		}
	}
	if gap := boundary - int(pg.WALEnd()%boundary) - 8*r.IntN(64); gap > 0 && r.IntN(2) == 0 {
		h.places[pg.AdvanceWAL(gap)] = true
	}
}

// decoded is told of each range before its reader gets it. From then on, the reader's session may confirm its end.
// It returns false to let the reader fail instead.
func (w *world) decoded(application string, end lsn) bool {
	<-time.After(w.profile.catchUp.decoding * time.Duration(1+end/boundary%3)) // so that readers overtake each other
	if n := lsn(w.profile.catchUp.failing); n > 0 && end/boundary%n == 0 && !w.readersHealed.Load() {
		return false
	}
	w.history.mu.Lock()
	defer w.history.mu.Unlock()
	w.history.places[end] = true
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.processes {
		if s := p.stream; s != nil && p.name() == application {
			if s.decoded == 0 {
				w.strikes[&leg]++
			}
			s.decoded = max(s.decoded, end)
			w.tracef("a reader of process %d has decoded up to %s", p.n, end)
		}
	}
	return true
}

// decodedFor returns how far the readers of a stream's session have come.
func (w *world) decodedFor(s *stream) lsn {
	w.mu.Lock()
	defer w.mu.Unlock()
	return s.decoded
}

// succeeded notes how a session has ended, as the next one begins; mu is held.
func (w *world) succeeded(s *stream) {
	switch p := s.process; {
	case s.decoded == 0:
	case p.breaks == w.breaks && !p.killed && p.asked.IsZero():
		s.renewed = true
		w.strikes[&legEnded]++
	default:
		w.strikes[&legBroken]++
	}
}

// followsLeg reports whether s began because a leg of another session was over, and nothing was in the way of that one.
func (w *world) followsLeg(s, other *stream) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	// After several cuts, a session may hold an event back and try later ones, which then come again.
	return other.renewed && other.next == s && w.strikes[&linkCut]+w.strikes[&linksCut] < 3
}
