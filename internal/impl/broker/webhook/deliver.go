package webhook

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/route"
	"github.com/walferry/walferry/sink"
)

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
	last  answer
}

func (f *failedLetters) add(a answer, began time.Time) {
	*f = failedLetters{f.count + 1, cmp.Or(f.since, began), a}
}

// tooMany reports whether to leave the endpoint alone. If each letter may be at fault itself, a later one may still pass.
func (f *failedLetters) tooMany() bool {
	return f.count >= maxFailedLetters && (f.last.general || time.Since(f.since) >= maxLettersFail)
}

// errRefused is in the error of an event that its endpoint does not take.
var errRefused = broker.NewError(sink.Poison, "the log of the receiver may say why", errors.New("the endpoint"))

// refusal is a *sink.PublishError whose reason does not speak of brokers.
type refusal struct{ *sink.PublishError }

func (r refusal) Unwrap() error { return r.PublishError }
func (r refusal) Why() string   { return r.Err.Error() }

func refusalOf(m *message, what string) refusal {
	return refusal{&sink.PublishError{EventRef: m.Ref, Err: fmt.Errorf("%w %s", errRefused, what)}}
}

// deliver sends one request, and acts on its answer.
func (l *link) deliver(e *endpoint, batch []*message) {
	batch = slices.DeleteFunc(batch, func(m *message) bool { return l.divert(m, nil) })
	if len(batch) == 0 {
		return
	}
	var r request
	if e.Batch > 1 {
		r = l.layout.batch(batch)
	} else {
		r = l.layout.single(batch[0])
	}
	began := time.Now()
	switch a := e.post(l.alive, r); {
	case l.alive.Err() != nil:
	case a.meaning == accepted:
		l.accept(e, batch, began)
	case a.meaning != refused:
		l.repeat(e, batch, a, began)
	case len(batch) > 1:
		l.split(e, batch)
	default:
		l.refuse(batch[0], a)
	}
}

func (l *link) accept(e *endpoint, batch []*message, began time.Time) {
	l.mu.Lock()
	e.pass(began)
	e.letters = failedLetters{}
	l.mu.Unlock()
	for _, m := range batch {
		l.forget(m)
		l.out.Ack(m, -1)
	}
}

// split has a refused batch sent next, in two halves.
func (l *link) split(e *endpoint, batch []*message) {
	halve(batch)
	l.mu.Lock()
	defer l.mu.Unlock()
	e.queue = append(batch, e.queue...)
}

func halve(batch []*message) {
	for _, m := range batch {
		m.Data.batch = (len(batch) + 1) / 2
	}
}

// repeat has the events of a failed request sent again, unless one has failed alone for too long.
func (l *link) repeat(e *endpoint, batch []*message, a answer, began time.Time) {
	if !a.general {
		halve(batch)
	}
	now, first := time.Now(), batch[0]
	impatient := l.retrying && a.status != http.StatusTooManyRequests
	spent := impatient && first.Tries >= letterTries
	l.mu.Lock()
	for _, m := range batch {
		e.fail(&m.Data.record, a, began, now)
	}
	if !impatient && (len(batch) > 1 || first.Data.blamed.IsZero()) {
		e.slow(a, began, now)
	}
	if spent {
		e.letters.add(a, began)
	}
	overdue, why := len(batch) == 1 && e.overdue(&first.Data.record, e.GiveUpAfter, now), ""
	if e.lasting(&first.Data.record, a) {
		why = e.explain(a)
	}
	var reason string // a batch does not show which of its events fails
	if len(batch) == 1 && why != "" {
		reason = refusalOf(first, a.what).Why()
	}
	l.isolateOldest(batch, a)
	l.mu.Unlock()
	switch {
	case spent:
		l.refuse(first, a)
	case overdue && l.divert(first, refusalOf(first, a.what+", for longer than give_up_after")):
	default:
		pause := max(backOff(first.Data.failures, maxEventPause), a.wait)
		for _, m := range batch {
			l.out.AgainBecause(m, pause, why, reason)
		}
	}
}

// isolateOldest has the events of a failed batch sent singly, if the oldest event is among them and keeps failing. Any answer may be about one
// event, and a person must not give up another. The caller holds l.mu.
func (l *link) isolateOldest(batch []*message, a answer) {
	holdsUp := func(m *message) bool { return m.Data.number == l.oldest && m.Data.failures >= few }
	if a.status == 0 || !slices.ContainsFunc(batch, holdsUp) {
		return
	}
	for _, m := range batch {
		m.Data.batch = 1
	}
}

// refuse ends an event that its endpoint does not take.
func (l *link) refuse(m *message, a answer) {
	switch cause := refusalOf(m, a.what); {
	case l.retrying:
		l.forget(m)
		l.out.Drop(m, &route.PoisonError{EventRef: m.Ref, Kind: route.Refused, Reason: cause.Why()})
	case !l.divert(m, cause):
		l.haltAt(m, cause)
	}
}

// divert makes a dead letter of m, if it may become one for that cause. Without a cause it does so if its key is parked. It returns false if
// the caller still has to deal with m.
func (l *link) divert(m *message, cause sink.EventError) bool {
	var stored bool
	var err error
	switch f := m.Data.fallback; {
	case f == nil:
	case cause == nil:
		stored, err = f.Park(l.alive)
	default:
		stored, err = f.Refuse(l.alive, cause)
	}
	switch {
	case match.Of[sink.EventError](err):
		l.haltAt(m, err)
	case err != nil:
		l.abort(err)
	case stored:
		l.forget(m)
		l.out.Replace(m)
	}
	return stored || err != nil
}

func (l *link) haltAt(m *message, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.halt == nil || m.Data.number < l.halt.number {
		l.halt = &halt{m.Data.number, err}
	}
}
