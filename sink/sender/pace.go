package sender

import (
	"math/rand/v2"
	"slices"
	"time"
)

const (
	firstPause = 100 * time.Millisecond
	// The longest pauses: of an endpoint, of one that answers but fails each event, and of one event.
	maxPause, maxFailingPause, maxEventPause = 5 * time.Second, time.Second, 10 * time.Second
	// firstLimit is the number of parallel requests before the first answer.
	firstLimit = 4
	// recentAnswers is how many accepted requests show the speed of an endpoint.
	recentAnswers = 9
	// failureDecay is the factor by which each accepted request lowers pace.failures.
	failureDecay = 0.9
)

// pace decides how fast an endpoint gets requests. It has no lock.
//
// As in TCP, the limit of parallel requests at most doubles in each round of requests up to a threshold, and then grows by one. It falls only
// on evidence of overload, which no single answer is:
//
//   - Several recent answers have come late, which is after the middle between their normal time and the timeout. Each of them lowers the limit
//     a little. Waiting for timeouts would cause duplicates, because a receiver handles such requests all the same.
//   - Several requests have failed close together. That pauses the endpoint, and halves the limit once in each round.
type pace struct {
	timeout time.Duration
	most    float64                                          // parallel requests as configured
	backOff func(n int, longest time.Duration) time.Duration // a simulation leaves out the jitter

	limit     float64       // parallel requests at present
	threshold float64       // the limit after the last overload
	recent    latencies     // of accepted requests
	unqueued  time.Duration // how long an answer takes if the request waits for no other
	failures  float64       // recent failed requests, at most few; an event counts as its share of a request
	resume    time.Time     // no request begins earlier
	slowed    time.Time     // the answers to requests from before do not slow the endpoint again
	pauses    int           // since the last success
}

// attempt describes a request that has ended.
type attempt struct {
	began, ended time.Time
	parallel     int // requests that ran together, including itself
	events       int
}

// latencies has the times of the most recent answers.
type latencies struct {
	ring  [recentAnswers]time.Duration
	added int
}

// add notes an answer. It returns the longest recent time, and the longest that several answers have needed.
func (l *latencies) add(took time.Duration) (longest, repeated time.Duration) {
	l.ring[l.added%recentAnswers] = took
	l.added++
	sorted := l.ring
	slices.Sort(sorted[:])
	return sorted[recentAnswers-1], sorted[recentAnswers-min(few, l.added)]
}

func newPace(concurrency int, timeout time.Duration) pace {
	most := float64(concurrency)
	return pace{timeout: timeout, most: most, backOff: backOff, limit: min(firstLimit, most), threshold: most, unqueued: timeout}
}

// allows reports whether another request may begin beside the active ones.
func (p *pace) allows(active int) bool { return active < int(p.limit) }

// loaded reports whether so many requests ran together with a that its answer says something about the limit.
func (p *pace) loaded(a attempt) bool { return float64(2*a.parallel) >= p.limit }

// adapt notes that the endpoint has accepted a request.
func (p *pace) adapt(a attempt) {
	took := a.ended.Sub(a.began)
	longest, repeated := p.recent.add(took)
	p.unqueued = min(p.unqueued, repeated)
	if a.parallel == 1 {
		p.unqueued = max(p.unqueued, took)
	}
	p.failures *= failureDecay
	if a.began.Before(p.slowed) {
		return
	}
	p.pauses = 0
	slack := p.timeout - p.unqueued
	late := p.unqueued + slack/2
	switch {
	case took > late && repeated > late:
		p.limit = max(p.limit-0.5, 1)
		p.threshold = p.limit
	case longest > late, !p.loaded(a):
	case p.limit < p.threshold: // the time in the receiver's queue may grow by the same factor as the limit, and should not make answers late
		queued := max(longest-p.unqueued, time.Nanosecond)
		growth := min(float64(late-longest)/float64(queued), 1)
		p.limit = min(p.limit+max(growth, 1/p.limit), p.most)
	default:
		p.limit = min(p.limit+1/p.limit, p.most)
	}
}

// extent is what a blame knows of the failure of an event.
type extent struct {
	blamed     bool // the event has failed while others passed
	repeated   bool // the event has failed before
	widespread bool // several events fail
}

// slow notes that an event of a request has failed. It lowers the limit and pauses the endpoint, if the recent failures call for that.
func (p *pace) slow(o Outcome, a attempt, x extent) {
	takesNothing := !x.blamed && (o.Meaning == Overloaded || o.Meaning == Blocked)
	mayBeOverload := takesNothing || o.Meaning == TimedOut
	if mayBeOverload || !x.blamed {
		p.failures = min(p.failures+1/float64(a.events), few)
	}
	if p.failures < few {
		return
	}
	// Events that have waited for the same time return together, even if only their account has a limit. So they first get short pauses.
	waitIsForAll := x.widespread && (!x.repeated || p.pauses >= few)
	if takesNothing && waitIsForAll {
		p.pause(a.ended, o.Wait)
	}
	if a.began.Before(p.slowed) {
		return
	}
	if mayBeOverload && p.loaded(a) {
		p.halve(o, a.ended)
	}
	if o.Wait > 0 && !x.widespread { // only the event waits
		return
	}
	longest := maxPause
	if !takesNothing {
		if x.blamed || !x.widespread {
			return
		}
		longest = maxFailingPause // a good event may wait behind many bad ones, so the search for it stays quick
	}
	p.pauses++
	p.slowed = a.ended
	p.pause(a.ended, p.backOff(p.pauses, longest))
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
	pause := fullPause(n, longest)
	return pause/2 + rand.N(pause/2)
}

func fullPause(n int, longest time.Duration) time.Duration {
	return min(firstPause<<min(n-1, 10), longest)
}
