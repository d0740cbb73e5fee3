package sender

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
)

// ErrRefused is in the error of an event that its endpoint does not take.
var ErrRefused = broker.NewRefusal("the log of the receiver may say why", errors.New("the endpoint refuses the event"))

const cureRefusals = "it has refused several events in a row, so its settings may be wrong: check them, and its log"

// refusal is a *sink.PublishError whose reason names the endpoint.
type refusal struct{ *sink.PublishError }

func (r refusal) Unwrap() error { return r.PublishError }
func (r refusal) Why() string   { return r.Err.Error() }

// reason is ErrRefused in other words.
type reason string

func (r reason) Error() string { return string(r) }
func (reason) Unwrap() error   { return ErrRefused }

// refusal returns the error of m. The name is in quotes, because halt.WithoutDetails leaves those out when it compares reasons.
func (l *link[T]) refusal(m *Message[T], what string) refusal {
	text := fmt.Sprintf("the %s '%s' %s", l.destination.Noun, l.endpoints[m.Lane].Name, what)
	return refusal{&sink.PublishError{EventRef: m.Ref, Err: reason(text)}}
}

// failure is a message that must be sent again.
type failure[T any] struct {
	m *Message[T]
	Outcome
	alone bool // the outcome cannot be due to another message
}

// deliver sends one request, and acts on its outcomes.
func (l *link[T]) deliver(e *endpoint[T], batch []*Message[T], parallel int) {
	batch = slices.DeleteFunc(batch, func(m *Message[T]) bool { return l.divert(m, nil) })
	if len(batch) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(l.alive, e.Timeout)
	defer cancel()
	a := attempt{began: time.Now(), parallel: parallel, events: len(batch)}
	outcomes := e.Send(ctx, batch)
	a.ended = time.Now()
	if l.alive.Err() != nil {
		return
	}
	if len(outcomes) != len(batch) {
		l.abort(fmt.Errorf("%s has given %d outcomes for %d events", e.Name, len(outcomes), len(batch)))
		return
	}
	if slices.ContainsFunc(outcomes, func(o Outcome) bool { return o.Meaning == Accepted }) {
		l.pass(e, a)
	}
	var failures []failure[T]
	var suspects []*Message[T]
	for i, m := range batch {
		o := outcomes[i]
		e.count(o.Meaning.String(), o.Status)
		switch alone := o.Particular || len(batch) == 1; {
		case o.Meaning == Accepted:
			l.forget(m)
			l.out.Ack(m, -1)
		case o.Meaning != Refused:
			failures = append(failures, failure[T]{m, o, alone})
		case !alone:
			suspects = append(suspects, m)
		case l.doubtsRefusal(e, m, o):
			o.Cure = cureRefusals
			failures = append(failures, failure[T]{m, o, alone})
		default:
			l.refuse(m, o)
		}
	}
	l.split(e, suspects)
	l.repeat(e, failures, a)
}

func (l *link[T]) pass(e *endpoint[T], a attempt) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a.parallel = max(a.parallel, e.active) // a later request may have overtaken it
	e.pace.adapt(a)
	e.blame.pass(a)
	e.letters = failedLetters{}
}

// doubtsRefusal reports whether m must not become a dead letter yet, because its endpoint may refuse everything.
func (l *link[T]) doubtsRefusal(e *endpoint[T], m *Message[T], o Outcome) bool {
	if !m.DivertsByRule(l.refusal(m, o.What)) {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return !e.blame.refuse(&m.Data.record)
}

// split has a refused batch sent next, in two halves.
func (l *link[T]) split(e *endpoint[T], batch []*Message[T]) {
	if len(batch) == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, m := range batch {
		m.Data.batch = half(len(batch))
		l.backlog.postpone(m.Data.number)
		e.queue.add(m, m.Data.number)
	}
}

func half(n int) int { return (n + 1) / 2 }

// reaction is what follows from a failure.
type reaction struct {
	spent   bool // a retry of dead letters gives the event up
	overdue bool // it has failed for Endpoint.GiveUpAfter
	lasting bool // the operator should hear of it
}

// repeat has the failed events of a request sent again, unless one has failed alone for too long.
func (l *link[T]) repeat(e *endpoint[T], failures []failure[T], a attempt) {
	if len(failures) == 0 {
		return
	}
	reactions := l.judge(e, failures, a)
	pause := backOff(failures[0].m.Data.failures, maxEventPause) // the same for all, so that they can share a batch again
	for i, f := range failures {
		var why, letterReason string
		if reactions[i].lasting {
			why = f.Explain(e.Name)
		}
		if reactions[i].lasting && f.alone {
			letterReason = l.refusal(f.m, f.What).Why()
		}
		switch {
		case reactions[i].spent:
			l.refuse(f.m, f.Outcome)
		case reactions[i].overdue && l.divert(f.m, l.refusal(f.m, f.What+", for longer than give_up_after")):
		default:
			l.out.AgainBecause(f.m, max(pause, f.Wait), why, letterReason)
		}
	}
}

// judge notes the failures of one request, and returns the reaction to each.
func (l *link[T]) judge(e *endpoint[T], failures []failure[T], a attempt) (reactions []reaction) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a.parallel = max(a.parallel, e.active)
	for _, f := range failures {
		e.blame.fail(&f.m.Data.record, f.Outcome, a)
		l.backlog.postpone(f.m.Data.number)
	}
	isolate := slices.ContainsFunc(failures, l.holdsUp)
	for _, f := range failures {
		r := &f.m.Data.record
		switch {
		case f.alone:
		case isolate:
			f.m.Data.batch = 1
		case !f.General:
			f.m.Data.batch = half(len(failures))
		}
		impatient := l.retrying && !f.Throttled
		if !impatient {
			e.pace.slow(f.Outcome, a, extent{blamed: f.alone && !r.blamed.IsZero(), repeated: r.failures > 1, widespread: e.blame.widespread()})
		}
		next := reaction{spent: impatient && f.m.Tries >= letterTries}
		if next.spent {
			e.letters.add(f.Outcome, a.began)
		}
		next.overdue = f.alone && e.blame.overdue(r, e.GiveUpAfter, a.ended)
		mayPassSoon := (f.Meaning == Failed || f.Meaning == Overloaded) && f.Wait <= maxPause
		next.lasting = !mayPassSoon || r.failures >= few || e.pace.pauses >= few
		reactions = append(reactions, next)
	}
	return reactions
}

// holdsUp reports whether f is the oldest event, and keeps getting bad answers. Its batch is then sent singly: any answer may be about one
// event, and a person must not give up another. The caller holds l.mu.
func (l *link[T]) holdsUp(f failure[T]) bool {
	return f.Status != "" && f.m.Data.number == l.backlog.oldest && f.m.Data.failures >= few
}

// refuse ends an event that its endpoint does not take.
func (l *link[T]) refuse(m *Message[T], o Outcome) {
	switch cause := l.refusal(m, o.What); {
	case l.retrying:
		l.forget(m)
		l.out.Drop(m, &route.PoisonError{EventRef: m.Ref, Kind: route.Refused, Reason: cause.Why()})
	case !l.divert(m, cause):
		l.haltAt(m, cause)
	}
}

// divert is window.Sink.Divert. It returns false if the caller still has to deal with m.
func (l *link[T]) divert(m *Message[T], cause sink.EventError) bool {
	stored, err := l.out.Divert(l.alive, m, cause)
	switch {
	case match.Of[sink.EventError](err):
		l.haltAt(m, err)
	case err != nil:
		l.abort(err)
	case stored:
		l.forget(m)
	}
	return stored || err != nil
}

func (l *link[T]) haltAt(m *Message[T], err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.halt == nil || m.Data.number < l.halt.number {
		l.halt = &halt{m.Data.number, err}
	}
}
