package sender

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const ms = time.Millisecond

var (
	badGateway = Outcome{Meaning: Overloaded}
	throttled  = Outcome{Meaning: Overloaded, General: true, Throttled: true}
	timedOut   = Outcome{Meaning: TimedOut}
)

// receiver is a model that returns the answer to a request, and how long that takes. now counts from the start of the simulation.
type receiver func(now time.Duration, random *rand.Rand) (Outcome, time.Duration)

// always is a receiver without a limit on parallel requests.
func always(o Outcome, took time.Duration) receiver {
	return func(time.Duration, *rand.Rand) (Outcome, time.Duration) { return o, took }
}

// mixed gives a random share of the requests to another receiver.
func (r receiver) mixed(share float64, other receiver) receiver {
	return func(now time.Duration, random *rand.Rand) (Outcome, time.Duration) {
		if random.Float64() < share {
			return other(now, random)
		}
		return r(now, random)
	}
}

// every gives each nth request to another receiver, beginning with the first.
func (r receiver) every(n int, other receiver) receiver {
	requests := 0
	return func(now time.Duration, random *rand.Rand) (Outcome, time.Duration) {
		requests++
		if requests%n == 1 {
			return other(now, random)
		}
		return r(now, random)
	}
}

// then gives all requests after the first minute to another receiver.
func (r receiver) then(other receiver) receiver {
	return func(now time.Duration, random *rand.Rand) (Outcome, time.Duration) {
		if now >= time.Minute {
			return other(now, random)
		}
		return r(now, random)
	}
}

// pool has a number of workers, and refuses a request that would wait longer than patience for one. It also handles those that time out.
func pool(workers int, work receiver, patience time.Duration) receiver {
	free := make([]time.Duration, workers)
	return func(now time.Duration, random *rand.Rand) (Outcome, time.Duration) {
		slices.Sort(free)
		if free[0]-now > patience {
			return throttled, 5 * ms
		}
		o, took := work(now, random)
		free[0] = max(free[0], now) + took
		return o, free[0] - now
	}
}

// bucket accepts a number of requests in each second.
func bucket(rate int, took time.Duration) receiver {
	counts := map[time.Duration]int{}
	return func(now time.Duration, _ *rand.Rand) (Outcome, time.Duration) {
		counts[now/time.Second]++
		if counts[now/time.Second] > rate {
			return throttled, took
		}
		return accepted, took
	}
}

// gateway answers 504 if r takes longer than timeout.
func gateway(timeout time.Duration, r receiver) receiver {
	return func(now time.Duration, random *rand.Rand) (Outcome, time.Duration) {
		if o, took := r(now, random); took <= timeout {
			return o, took
		}
		return badGateway, timeout
	}
}

// simulate sends an endless backlog to r. It returns the accepted requests in a second, and the share of requests that have failed, both for the
// time measure after the time settle.
func simulate(p pace, r receiver, settle, measure time.Duration, seed uint64) (rate, failed float64) {
	type flight struct {
		attempt
		Outcome
	}
	random := rand.New(rand.NewPCG(seed, 0))
	p.backOff = func(n int, longest time.Duration) time.Duration { return fullPause(n, longest) * 3 / 4 }
	start := time.Unix(0, 0)
	var active []flight
	var passed, all float64
	for now := start; now.Sub(start) < settle+measure; {
		for p.allows(len(active)) && !now.Before(p.resume) {
			o, took := r(now.Sub(start), random)
			if took > p.timeout {
				o, took = timedOut, p.timeout
			}
			active = append(active, flight{attempt{began: now, ended: now.Add(took), parallel: len(active) + 1, events: 1}, o})
		}
		slices.SortStableFunc(active, func(a, b flight) int { return a.ended.Compare(b.ended) })
		resumesFirst := len(active) == 0 || p.resume.Before(active[0].ended)
		if now.Before(p.resume) && resumesFirst {
			now = p.resume
			continue
		}
		f := active[0]
		f.parallel = max(f.parallel, len(active))
		active = active[1:]
		now = f.ended
		all++
		if f.Meaning == Accepted {
			passed++
			p.adapt(f.attempt)
		} else {
			p.slow(f.Outcome, f.attempt, extent{})
		}
		if now.Sub(start) < settle {
			passed, all = 0, 0
		}
	}
	return passed / measure.Seconds(), 1 - passed/all
}

func TestThePaceFitsTheReceiver(t *testing.T) {
	takes := func(d time.Duration) receiver { return always(accepted, d) }
	queued := func(workers int, work receiver) receiver { return pool(workers, work, time.Hour) }
	for seed := range uint64(2) {
		for _, test := range []struct {
			name        string
			r           receiver
			capacity    float64       // requests that it can accept in a second
			mayFail     float64       // share of the requests
			concurrency int           // 0: 32
			timeout     time.Duration // 0: 30 s
			settle      time.Duration
			measure     time.Duration // 0: 10 minutes
		}{
			{name: "steady", r: takes(300 * ms), capacity: 106},
			{name: "1 % errors", r: takes(300*ms).mixed(0.01, always(badGateway, ms)), capacity: 106, mayFail: 0.02},
			{name: "3 % errors", r: takes(300*ms).mixed(0.03, always(badGateway, 300*ms)), capacity: 103, mayFail: 0.04},
			{name: "3 % throttled", r: takes(300*ms).mixed(0.03, always(throttled, ms)), capacity: 106, mayFail: 0.04},
			{name: "3 % errors, two requests", r: takes(300*ms).mixed(0.03, always(badGateway, ms)), concurrency: 2, capacity: 6.6, mayFail: 0.04},
			{name: "3 % errors, one request", r: takes(10*ms).mixed(0.03, always(badGateway, ms)), concurrency: 1, capacity: 99, mayFail: 0.04},
			{name: "1 % hang", r: takes(300*ms).mixed(0.01, takes(time.Hour)), capacity: 53, mayFail: 0.02},
			{name: "2 % at once", r: takes(1300*ms).every(50, takes(ms)), timeout: 4000 * ms, measure: 40 * time.Second, capacity: 25},
			{name: "half at once", r: takes(1900*ms).mixed(0.5, takes(ms)), timeout: 4000 * ms, capacity: 33},
			{name: "most at once", r: takes(1900*ms).mixed(0.9, takes(ms)), timeout: 4000 * ms, capacity: 167},
			{name: "near the timeout, 2 % at once", r: takes(3000*ms).mixed(0.02, takes(ms)), timeout: 4000 * ms, capacity: 10.8},
			{name: "5 % near the timeout", r: takes(300*ms).mixed(0.05, takes(3500*ms)), timeout: 4000 * ms, capacity: 69},
			{name: "one worker", r: queued(1, takes(1200*ms)), capacity: 0.83},
			{name: "one worker, mixed work", r: queued(1, takes(4000*ms).mixed(0.5, takes(ms))), capacity: 0.5, mayFail: 0.05},
			{name: "one worker behind a cache", r: queued(1, takes(2000*ms)).mixed(0.7, takes(ms)), capacity: 1.66, mayFail: 0.07},
			{name: "four workers, 3 % errors", r: queued(4, takes(5000*ms)).mixed(0.03, always(badGateway, ms)), capacity: 0.8, mayFail: 0.06},
			{name: "four workers behind a gateway", r: gateway(2000*ms, queued(4, takes(300*ms))), capacity: 13.3, mayFail: 0.15},
			{name: "eight workers without a queue", r: pool(8, takes(300*ms), 0), capacity: 26.6, mayFail: 0.15},
			{name: "one worker without a queue", r: pool(1, takes(300*ms), 0), capacity: 3.3, mayFail: 0.7},
			{name: "50 in a second", r: bucket(50, 50*ms), capacity: 50, mayFail: 0.25},
			{name: "becomes slower", r: queued(4, takes(300*ms).then(takes(5000*ms))), settle: 3 * time.Minute, capacity: 0.8},
			{name: "becomes faster", r: queued(1, takes(5000*ms)).then(takes(300 * ms)), settle: time.Minute, capacity: 106},
			{name: "returns", r: always(badGateway, ms).then(takes(300 * ms)), settle: time.Minute, capacity: 106},
		} {
			p := newPace(cmp.Or(test.concurrency, 32), cmp.Or(test.timeout, 30*time.Second))
			rate, failed := simulate(p, test.r, test.settle, cmp.Or(test.measure, 10*time.Minute), seed)
			t.Logf("%s, seed %d: %.2f of its capacity, %.3f failed", test.name, seed, rate/test.capacity, failed)
			if rate < 0.8*test.capacity || failed > test.mayFail {
				t.Errorf("%s: want at least 0.8 of its capacity, and at most %.2f failed", test.name, test.mayFail)
			}
		}
	}
}

func TestOnlyRepeatedFailuresUnderLoadHalveTheLimit(t *testing.T) {
	for _, test := range []struct {
		name             string
		o                Outcome
		blamed           bool
		parallel, events int
		want             []int // the limit after each request
	}{
		{"overload", badGateway, false, 4, 1, []int{4, 4, 2, 1, 1}},
		{"whole batches", badGateway, false, 4, 8, []int{4, 4, 2, 1}},
		{"timeouts", timedOut, true, 4, 1, []int{4, 4, 2, 1}},
		{"an event that fails while others pass", badGateway, true, 4, 1, []int{4, 4, 4, 4}},
		{"an event that fails alone", throttled, false, 1, 1, []int{4, 4, 4, 4}},
	} {
		p := newPace(4, time.Minute)
		var got []int
		for i := range int64(len(test.want)) {
			a := attempt{began: time.Unix(i, 0), ended: time.Unix(i+1, 0), parallel: test.parallel, events: test.events}
			for range test.events {
				p.slow(test.o, a, extent{blamed: test.blamed})
			}
			got = append(got, int(p.limit))
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got the limits %v, want %v", test.name, got, test.want)
		}
	}
}
