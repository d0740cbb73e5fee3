package sender

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/window"
)

// endpoint is an Endpoint in use. link.mu guards all but its settings and count.
type endpoint[T any] struct {
	Endpoint[T]
	count func(outcome, status string)

	pace     pace
	blame    blame
	queue    queue[T]
	active   int  // requests
	reported int  // the limit that link.paced has last got
	waking   bool // a timer will dispatch
	letters  failedLetters
}

func newEndpoint[T any](settings Endpoint[T], cfg broker.Config) *endpoint[T] {
	e := &endpoint[T]{Endpoint: settings, pace: newPace(settings.Concurrency, settings.Timeout), count: func(string, string) {}}
	if cfg.Outcomes != nil {
		e.count = cfg.Outcomes(e.Name, meanings)
	}
	return e
}

// link implements window.Link. The window gives it one message of each key and endpoint at a time, so it may send them in any order.
type link[T any] struct {
	destination Destination[T]
	out         *window.Sink[Flight[T]]
	endpoints   []*endpoint[T] // by the lane of a message
	routes      route.Config
	retrying    bool
	isDraining  func() bool               // may be nil
	paced       func(*broker.Concurrency) // may be nil

	alive    context.Context
	stop     context.CancelFunc
	requests sync.WaitGroup

	mu      sync.Mutex
	backlog backlog
	halt    *halt // nil until an event is refused that cannot become a dead letter
}

// halt is a refusal that will fail the sink. Earlier events are still delivered, so that the bridge halts right before this one.
type halt struct {
	number uint64
	err    error
}

// Prepare implements window.Link.
func (l *link[T]) Prepare(ctx context.Context, m *Message[T], ev *decode.Event) (err error) {
	m.Lane = slices.IndexFunc(l.endpoints, func(e *endpoint[T]) bool { return route.Allows(e.Topics, m.Topic) })
	if m.Lane < 0 {
		ofReplay := l.destination.CheckReplay(l.routes.TopicPrefix, []string{m.Topic})
		return cmp.Or(ofReplay, route.Reject(route.Unroutable, "%s", l.destination.Unroutable))
	}
	e := l.endpoints[m.Lane]
	m.Refusable = true
	m.Trial = l.retrying
	m.Data = Flight[T]{batch: e.Batch}
	if m.Data.size, err = l.layOut(ctx, m, ev); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if e.letters.tooMany() {
		return route.Reject(route.Refused, "it was not tried, because %s", e.letters.last.Explain(e.Name))
	}
	m.Data.number = l.backlog.add()
	return nil
}

func (l *link[T]) prepare(ctx context.Context, m *Message[T], ev *decode.Event) (size int, err error) {
	if own := l.endpoints[m.Lane].Prepare; own != nil {
		return own(ctx, m, ev)
	}
	return l.destination.Prepare(m, ev)
}

// layOut is Destination.Prepare. An event that is too large only in the destination's encoding becomes a claim check, if its source has those.
func (l *link[T]) layOut(ctx context.Context, m *Message[T], ev *decode.Event) (size int, err error) {
	size, err = l.prepare(ctx, m, ev)
	tooLarge := match.When(func(e *route.PoisonError) bool { return e.Kind == route.TooLarge })(err)
	mayClaim := l.routes.Sources[ev.Source].ClaimCheck && !m.Claimed
	if !tooLarge || !mayClaim {
		return size, err
	}
	smaller := l.routes
	smaller.MaxRecord = len(m.Value)
	var claim route.Message
	switch claimErr := route.New(smaller).Fill(ctx, &claim, ev); {
	case match.Of[*route.PoisonError](claimErr): // the payload is not what is too large, or the row is gone
		return 0, err
	case claimErr != nil:
		return 0, claimErr
	}
	m.Message = claim
	return l.prepare(ctx, m, ev)
}

// Send implements window.Link.
func (l *link[T]) Send(m *Message[T]) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.endpoints[m.Lane]
	if m.GivenUp() && l.alive.Err() == nil { // deliver only stores its letter, which need not wait for the endpoint
		e.active++
		l.work(e, request[T]{batch: []*Message[T]{m}})
		return nil
	}
	e.queue.add(m, l.backlog.rank(m.Data.number, m.Data.failures))
	l.dispatch()
	return nil
}

// Recall implements window.Recaller.
func (l *link[T]) Recall(m *Message[T]) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.endpoints[m.Lane].queue.remove(m)
}

// dispatch starts as many requests as the endpoints may have. The caller holds l.mu.
func (l *link[T]) dispatch() {
	for slices.ContainsFunc(l.endpoints, l.startWorker) { // in a drain, a request to one endpoint may allow one to another
	}
}

// startWorker starts a request to e, and reports whether one could begin. The caller holds l.mu.
func (l *link[T]) startWorker(e *endpoint[T]) bool {
	first, ok := l.begin(e)
	if ok {
		l.work(e, first)
	}
	return ok
}

// work starts a goroutine that sends requests to e for as long as one may follow the other. A goroutine for each request would grow its stack
// each time. The caller holds l.mu.
func (l *link[T]) work(e *endpoint[T], first request[T]) {
	l.requests.Go(func() {
		for r, more := first, true; more; r, more = l.finish(e) {
			l.deliver(e, r.batch, r.parallel)
		}
	})
}

// request is a batch that counts as active.
type request[T any] struct {
	batch    []*Message[T]
	parallel int // the active requests when it began, including itself
}

// begin returns the next request to e, if one may begin now. The caller holds l.mu.
func (l *link[T]) begin(e *endpoint[T]) (r request[T], ok bool) {
	l.noticeDrain()
	hasRoom := e.pace.allows(e.active) && !e.waking
	if len(e.queue) == 0 || !hasRoom || l.alive.Err() != nil {
		return r, false
	}
	if pause := time.Until(e.pace.resume); pause > 0 {
		l.wakeAfter(e, pause)
		return r, false
	}
	batch := l.take(e)
	if len(batch) == 0 {
		return r, false
	}
	e.active++
	return request[T]{batch, e.active}, true
}

// noticeDrain orders the queues for a drain, when that begins. The caller holds l.mu.
func (l *link[T]) noticeDrain() {
	if l.backlog.draining || l.isDraining == nil || !l.isDraining() {
		return
	}
	l.backlog.draining = true
	for _, e := range l.endpoints {
		e.queue.oldestFirst()
	}
}

// wakeAfter dispatches after a pause of e. The caller holds l.mu.
func (l *link[T]) wakeAfter(e *endpoint[T], pause time.Duration) {
	e.waking = true
	l.requests.Go(func() {
		wait.For(l.alive, pause)
		l.mu.Lock()
		defer l.mu.Unlock()
		e.waking = false
		l.dispatch()
	})
}

// take removes the next batch from the queue. It does not wait for more messages. The caller holds l.mu.
func (l *link[T]) take(e *endpoint[T]) (batch []*Message[T]) {
	most := e.Batch
	size := 0
	for ; len(e.queue) > 0; e.queue.removeFirst() {
		m := e.queue[0].m
		if l.halt != nil && m.Data.number > l.halt.number { // it would be sent again after the halt
			continue
		}
		most = min(most, m.Data.batch)
		size += m.Data.size
		full := len(batch) >= most || len(batch) > 0 && size > e.BatchBytes
		if full || !l.backlog.mayBegin(m.Data.number) {
			break
		}
		l.backlog.begin(m.Data.number)
		e.blame.begin(&m.Data.record)
		batch = append(batch, m)
	}
	return batch
}

// finish follows each request. It returns the next one for the same worker.
func (l *link[T]) finish(e *endpoint[T]) (next request[T], ok bool) {
	l.mu.Lock()
	e.active--
	if int(e.pace.limit) != e.reported {
		l.reportLimits()
	}
	next, ok = l.begin(e)
	l.dispatch()
	h := l.halt
	isBusy := func(e *endpoint[T]) bool { return e.active > 0 }
	due := h != nil && h.number == l.backlog.oldest && !slices.ContainsFunc(l.endpoints, isBusy)
	l.mu.Unlock()
	if due {
		l.abort(h.err)
	}
	return next, ok
}

// reportLimits calls broker.Config.Paced. The caller holds l.mu, unless no request has begun yet.
func (l *link[T]) reportLimits() {
	if l.paced == nil {
		return
	}
	var c broker.Concurrency
	for _, e := range l.endpoints {
		e.reported = int(e.pace.limit)
		c.Endpoints = append(c.Endpoints, broker.EndpointLimit{Endpoint: e.Name, Limit: e.reported, Configured: e.Concurrency})
	}
	l.paced(&c)
}

// forget notes that m has ended. The window reuses m after its Ack.
func (l *link[T]) forget(m *Message[T]) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.backlog.end(m.Data.number)
}

// abort fails the sink, and ends all requests.
func (l *link[T]) abort(err error) {
	l.out.Abort(err)
	l.stop()
}

// Close implements window.Link.
func (l *link[T]) Close() {
	l.mu.Lock() // so that dispatch starts nothing during the wait
	l.stop()
	l.mu.Unlock()
	l.requests.Wait()
	if l.paced != nil {
		l.paced(nil)
	}
	l.destination.Close()
}

// ErrRefused is in the error of an event that its endpoint does not take.
var ErrRefused = broker.NewRefusal("the log of the receiver may say why", errors.New("the endpoint refuses the event"))

const cureRefusals = "it has refused several events in a row, so its settings may be wrong: check them, and its log"

// refusal is a *sink.PublishError whose reason names the endpoint.
type refusal struct{ *sink.PublishError }

func (r refusal) Unwrap() error { return r.PublishError }

func (r refusal) Why() string { return r.Err.Error() }

// reason is ErrRefused in other words.
type reason string

func (r reason) Error() string { return string(r) }

func (reason) Unwrap() error { return ErrRefused }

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
