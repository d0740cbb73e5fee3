package replay

import (
	"crypto/rand"
	"encoding/hex"
	"time"

	"golang.org/x/time/rate"

	"github.com/walferry/walferry/internal/commands"
)

// whole is what the entries of one replay share.
type whole struct {
	id      string
	started time.Time
	// limit enforces the rate for all entries together. It is nil if there is none.
	limit *rate.Limiter
	// several is true if the replay covers more than one entry, also if the others are complete.
	several bool
	// remaining names the entry whose turn it is, and those after it.
	remaining []string
	// stored is true if each entry has a State before its turn, also one that is read from tables.
	stored bool
	// resumed is true if an earlier command has begun the replay.
	resumed bool
	// begun is true once an entry has come as far as reading its events.
	begun bool
}

func newWhole(o Options) *whole {
	w := &whole{id: o.Resume, started: time.Now().UTC()}
	w.setRate(o.Rate)
	if o.Resume != "" {
		return w
	}

	var random [3]byte
	_, _ = rand.Read(random[:]) // crypto/rand.Read never fails
	w.id = w.started.Format("20060102_150405_") + hex.EncodeToString(random[:])
	if o.Selection != nil {
		w.id += commands.Selective
	}
	return w
}

func (w *whole) setRate(perSecond float64) {
	if perSecond > 0 && w.limit == nil {
		w.limit = rate.NewLimiter(rate.Limit(perSecond), max(1, int(perSecond/10)))
	}
}

// adopt makes w the replay that has stored s. o has the flags of the command that resumes it.
func (w *whole) adopt(s *State, o Options) {
	w.started = s.Started
	w.several = s.Several
	w.stored = true
	w.resumed = true
	w.setRate(o.rateAfter(s))
}

// canResume reports whether --resume is the way on after a failure. A replay that has not begun is
// forgotten instead.
func (w *whole) canResume() bool { return w.resumed || w.stored && w.begun }
