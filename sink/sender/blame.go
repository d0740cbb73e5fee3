package sender

import (
	"cmp"
	"time"
)

const (
	// few is after how many failures in a row they are no longer taken for chance.
	few = 3
	// maxRefusals is how many events an endpoint may refuse in a row before it is taken to be at fault itself.
	maxRefusals = 5
)

// blame decides whether a failure is the fault of the endpoint or of one event. An event is at fault if the endpoint accepts others.
// It has no lock.
type blame struct {
	passed   time.Time // when the newest successful request began
	failing  int       // events that have failed since the last success, without those that have a record.blamed or wait for their own limit
	refusals int       // events that were refused since the last success
}

// record is what a blame keeps with each event.
type record struct {
	failures int
	first    time.Time // since when it fails in a way that may be its own fault
	blamed   time.Time // since when it does so although a later request has passed
	counted  time.Time // blame.passed at its last failure
	refused  bool      // the endpoint has refused it
	// othersPassed says that a later request had passed when the present try began. So the endpoint was not at fault during that try.
	othersPassed bool

	waitBegan time.Time // of its last Outcome.Wait
	waitEnds  time.Time
	// ownLimit says that another request has passed during one of its waits. So these do not come from a limit for all events.
	ownLimit bool
}

// pass notes that the endpoint has accepted a request.
func (b *blame) pass(a attempt) {
	b.refusals = 0
	if a.began.After(b.passed) {
		b.passed = a.began
		b.failing = 0
	}
}

// begin notes that an event is sent.
func (b *blame) begin(r *record) { r.othersPassed = !r.first.IsZero() && b.passed.After(r.first) }

// fail notes the outcome for one event of a request.
func (b *blame) fail(r *record, o Outcome, a attempt) {
	switch {
	case o.General:
		r.first = time.Time{}
		r.blamed = time.Time{}
	case r.first.IsZero() && o.Meaning == TimedOut: // the window may have filled up meanwhile, and then no later request could pass
		r.first = a.began
	case r.first.IsZero():
		r.first = a.ended
	case r.blamed.IsZero() && b.passed.After(r.first):
		r.blamed = a.ended
	}
	passedDuringWait := b.passed.After(r.waitBegan) && b.passed.Before(r.waitEnds)
	r.ownLimit = o.Wait > 0 && (r.ownLimit || passedDuringWait)
	r.waitBegan = a.ended
	r.waitEnds = a.ended.Add(o.Wait)
	failsAnew := r.failures == 0 || !r.counted.Equal(b.passed)
	if r.blamed.IsZero() && !r.ownLimit && failsAnew {
		b.failing++
	}
	r.failures++
	r.counted = b.passed
}

// refuse notes that an event was refused, and reports whether that event is at fault.
func (b *blame) refuse(r *record) bool {
	if r.othersPassed && r.refused {
		return true
	}
	if !r.refused { // only a success after this refusal shows that the event is at fault
		r.refused = true
		r.first = time.Time{}
	}
	b.refusals++
	return b.refusals <= maxRefusals
}

// widespread reports whether so many events fail that the endpoint may be at fault.
func (b *blame) widespread() bool { return b.failing >= few }

// overdue reports whether an event has failed for longer than bound, while the endpoint has worked for others.
func (b *blame) overdue(r *record, bound time.Duration, now time.Time) bool {
	return bound > 0 && !r.blamed.IsZero() && now.Sub(r.blamed) >= bound && !b.widespread()
}

// New events may wait for a retry of dead letters, so that is not patient.
const (
	letterTries      = 2
	maxFailedLetters = 10
	maxLettersFail   = 30 * time.Second
)

// failedLetters are the dead letters that have failed in a row at an endpoint, with broker.Config.Retrying.
type failedLetters struct {
	count int
	since time.Time
	last  Outcome
}

func (f *failedLetters) add(o Outcome, began time.Time) {
	*f = failedLetters{f.count + 1, cmp.Or(f.since, began), o}
}

// tooMany reports whether to leave the endpoint alone. If each letter may be at fault itself, a later one may still pass.
func (f *failedLetters) tooMany() bool {
	return f.count >= maxFailedLetters && (f.last.General || time.Since(f.since) >= maxLettersFail)
}
