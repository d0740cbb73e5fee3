package webhook

import (
	"math/rand/v2"
	"time"
)

const (
	firstPause = 100 * time.Millisecond
	// The longest pauses: of an endpoint, of one that answers but fails each event, and of one event.
	maxPause, maxFailingPause, maxEventPause = 5 * time.Second, time.Second, 10 * time.Second
	// few is after how many failures in a row they are no longer taken for chance.
	few = 3
)

// pace decides how fast an endpoint gets requests, and whether a failure is the fault of the endpoint or of one event. It has no lock.
type pace struct {
	most, limit int       // parallel requests: as configured, and at present
	resume      time.Time // no request begins earlier
	slowed      time.Time // the answers to requests from before do not slow the endpoint again
	pauses      int       // since the last success
	passed      time.Time // when the newest successful request began
	failing     int       // events that have failed since the last success, without those that have a record.blamed
}

// record is what a pace keeps with each event.
type record struct {
	failures int
	first    time.Time // since when it fails in a way that may be its own fault
	blamed   time.Time // since when it does so although a later request has passed
	counted  time.Time // pace.passed at its last failure
}

// pass notes that the endpoint has accepted a request.
func (p *pace) pass(began time.Time) {
	if began.After(p.passed) {
		p.passed = began
	}
	if began.After(p.slowed) {
		p.limit, p.pauses, p.failing = min(p.limit+1, p.most), 0, 0
	}
}

// fail notes the answer for one event of a request.
func (p *pace) fail(r *record, a answer, began, now time.Time) {
	switch {
	case a.general:
		r.first, r.blamed = time.Time{}, time.Time{}
	case r.first.IsZero() && a.silent: // the window may have filled up meanwhile, and then no later request could pass
		r.first = began
	case r.first.IsZero():
		r.first = now
	case r.blamed.IsZero() && p.passed.After(r.first):
		r.blamed = now
	}
	if r.blamed.IsZero() && (r.failures == 0 || !r.counted.Equal(p.passed)) {
		p.failing++
	}
	r.failures, r.counted = r.failures+1, p.passed
}

// slow pauses the endpoint if a failed request calls for that.
func (p *pace) slow(a answer, began, now time.Time) {
	var pause time.Duration
	switch {
	case began.Before(p.slowed):
	case a.meaning != failed:
		p.limit, p.pauses, p.slowed = max(p.limit/2, 1), p.pauses+1, now
		pause = backOff(p.pauses, maxPause)
	case p.failing >= few: // a good event may wait behind many bad ones, so the search for it stays wide
		p.pauses, p.slowed = p.pauses+1, now
		pause = backOff(p.pauses, maxFailingPause)
	}
	if a.meaning != failed {
		pause = max(pause, a.wait)
	}
	if until := now.Add(pause); until.After(p.resume) {
		p.resume = until
	}
}

// overdue reports whether an event has failed for longer than bound, while the endpoint has worked for others.
func (p *pace) overdue(r *record, bound time.Duration, now time.Time) bool {
	return bound > 0 && !r.blamed.IsZero() && now.Sub(r.blamed) >= bound && p.failing < few
}

// lasting reports whether the operator should hear of a failure.
func (p *pace) lasting(r *record, a answer) bool {
	return a.meaning == blocked || a.silent || a.wait > maxPause || r.failures >= few || p.pauses >= few
}

// backOff returns the pause after the nth failure, with jitter.
func backOff(n int, longest time.Duration) time.Duration {
	pause := min(firstPause<<min(n-1, 10), longest)
	return pause/2 + rand.N(pause/2)
}
