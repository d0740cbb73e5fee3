package sender

import (
	"math/rand/v2"
	"time"
)

const (
	firstPause = 100 * time.Millisecond
	// The longest pauses: of an endpoint, of one that answers but fails each event, and of one event.
	maxPause, maxFailingPause, maxEventPause = 5 * time.Second, time.Second, 10 * time.Second
	// firstLimit is the number of parallel requests before the first answer.
	firstLimit = 4
)

// pace decides how fast an endpoint gets requests. It has no lock.
//
// A receiver handles a request that has timed out all the same, so it is too late to react only then. The limit therefore grows only while
// answers come well within the timeout, and shrinks when they come near it. As in TCP, it doubles in each round of requests up to a
// threshold, and then grows by one. A timeout or an overload halves it.
type pace struct {
	timeout time.Duration
	most    float64 // parallel requests as configured

	limit     float64       // parallel requests at present
	threshold float64       // the limit after the last overload
	unqueued  time.Duration // how long an answer takes if the request waits for no other
	resume    time.Time     // no request begins earlier
	slowed    time.Time     // the answers to requests from before do not slow the endpoint again
	pauses    int           // since the last success
}

// attempt describes a request that has ended.
type attempt struct {
	began, ended time.Time
	parallel     int // requests that ran together, including itself
}

func newPace(concurrency int, timeout time.Duration) pace {
	most := float64(concurrency)
	return pace{timeout: timeout, most: most, limit: min(firstLimit, most), threshold: most, unqueued: timeout}
}

// allows reports whether another request may begin beside the active ones.
func (p *pace) allows(active int) bool { return active < int(p.limit) }

// adapt notes that the endpoint has accepted a request.
func (p *pace) adapt(a attempt) {
	took := a.ended.Sub(a.began)
	if a.parallel == 1 || took < p.unqueued {
		p.unqueued = took
	}
	if a.began.Before(p.slowed) {
		return
	}
	p.pauses = 0
	queued := took - p.unqueued
	slack := p.timeout - p.unqueued
	used := float64(2*a.parallel) >= p.limit // otherwise the answer says nothing about the limit
	switch {
	case queued > slack/2:
		p.limit = max(p.limit-0.5, 1)
	case queued > slack/4, !used:
	case p.limit < p.threshold:
		p.limit = min(p.limit+1, p.most)
	default:
		p.limit = min(p.limit+1/p.limit, p.most)
	}
}

// slow lowers the limit and pauses the endpoint, if a failed request calls for that. blamed says that the event has failed while others
// passed, and widespread that several events fail.
func (p *pace) slow(o Outcome, a attempt, blamed, widespread bool) {
	takesNothing := !blamed && (o.Meaning == Overloaded || o.Meaning == Blocked)
	if takesNothing {
		p.pause(a.ended, o.Wait)
	}
	if a.began.Before(p.slowed) {
		return
	}
	if takesNothing || o.Meaning == TimedOut {
		p.halve(o, a.ended)
	}
	longest := maxPause
	if !takesNothing {
		if blamed || !widespread {
			return
		}
		longest = maxFailingPause // a good event may wait behind many bad ones, so the search for it stays quick
	}
	p.pauses++
	p.slowed = a.ended
	p.pause(a.ended, backOff(p.pauses, longest))
}

func (p *pace) halve(o Outcome, now time.Time) {
	p.limit = max(p.limit/2, 1)
	p.slowed = now
	if o.Meaning != Blocked { // an endpoint that is away says nothing about its speed
		p.threshold = p.limit
	}
}

func (p *pace) pause(now time.Time, length time.Duration) {
	if until := now.Add(length); until.After(p.resume) {
		p.resume = until
	}
}

// backOff returns the pause after the nth failure, with jitter.
func backOff(n int, longest time.Duration) time.Duration {
	pause := min(firstPause<<min(n-1, 10), longest)
	return pause/2 + rand.N(pause/2)
}
