package webhook

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/impl/broker/window"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/route"
)

// maxBatchBytes ends a batch. With base64 and headers it should stay below 1 MiB, which is nginx's default limit.
// elementBytes is about what an event needs there besides its own bytes.
const maxBatchBytes, elementBytes = 512 << 10, 400

// message is an event on its way.
type message = window.Message[flight]

// flight is what the link keeps with a message.
type flight struct {
	record
	number   uint64 // in the order of Publish
	to       *endpoint
	id       string
	column   uint32          // the type of the payload; 0 if the value does not come from that column
	batch    int             // the largest batch that it may be in
	fallback broker.Fallback // nil if it cannot become a dead letter
}

// endpoint has the messages that may be sent to one URL. link.mu guards all but the client.
type endpoint struct {
	*client
	pace
	queue   []*message
	active  int  // requests
	waking  bool // a timer will dispatch
	letters failedLetters
}

// link implements window.Link. The window gives it one message of each key at a time, so it may send them in any order.
type link struct {
	out       *window.Sink[flight]
	layout    *layout
	endpoints []*endpoint
	fallbacks broker.Fallbacks // may be nil
	retrying  bool
	maxKept   int

	alive    context.Context
	stop     context.CancelFunc
	requests sync.WaitGroup
	room     chan struct{} // a hint that kept has fallen

	mu           sync.Mutex
	kept         int             // bytes in fallbacks; a row can be much larger than its message
	open         map[uint64]bool // the numbers of the messages that have not ended
	oldest, next uint64          // the lowest of those, and that of the next message
	halt         *halt           // nil until an event is refused that cannot become a dead letter
}

// halt is a refusal that will fail the sink. Earlier events are still delivered, so that the bridge halts right before this one.
type halt struct {
	number uint64
	err    error
}

func newLink(cfg broker.Config, layout *layout) *link {
	return &link{
		layout: layout, retrying: cfg.Retrying, maxKept: cfg.MaxBuffered, room: make(chan struct{}, 1), open: map[uint64]bool{},
	}
}

// Prepare implements window.Link.
func (l *link) Prepare(ctx context.Context, m *message, ev *decode.Event) error {
	i := slices.IndexFunc(l.endpoints, func(e *endpoint) bool { return route.Allows(e.Topics, m.Topic) })
	if i < 0 {
		return route.Reject(route.Unroutable, "no endpoint of sink.webhook takes its topic")
	}
	e := l.endpoints[i]
	m.Data = flight{to: e, batch: e.Batch}
	if err := cmp.Or(l.layout.prepare(m, ev), l.awaitRoom(ctx)); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if e.letters.tooMany() {
		return route.Reject(route.Refused, "it was not tried, because %s", e.explain(e.letters.last))
	}
	if l.fallbacks != nil {
		m.Data.fallback = l.fallbacks.Keep(ev)
		l.kept += m.Data.fallback.Size()
	}
	m.Data.number, l.open[l.next] = l.next, true
	l.next++
	return nil
}

func (l *link) awaitRoom(ctx context.Context) error {
	for {
		l.mu.Lock()
		full := l.kept > l.maxKept
		l.mu.Unlock()
		if !full {
			return nil
		}
		select {
		case <-l.room:
		case <-l.alive.Done():
			return l.out.Failed()
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// Send implements window.Link.
func (l *link) Send(m *message) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := m.Data.to
	e.queue = append(e.queue, m)
	l.dispatch(e)
	return nil
}

// dispatch starts as many requests as e may have. The caller holds l.mu.
func (l *link) dispatch(e *endpoint) {
	for len(e.queue) > 0 && e.active < e.limit && !e.waking && l.alive.Err() == nil {
		if pause := time.Until(e.resume); pause > 0 {
			e.waking = true
			l.requests.Go(func() {
				wait.For(l.alive, pause)
				l.mu.Lock()
				defer l.mu.Unlock()
				e.waking = false
				l.dispatch(e)
			})
		} else if batch := l.take(e); len(batch) > 0 {
			e.active++
			l.requests.Go(func() {
				l.deliver(e, batch)
				l.finish(e)
			})
		}
	}
}

// take removes the next batch from the queue. It does not wait for more messages. The caller holds l.mu.
func (l *link) take(e *endpoint) (batch []*message) {
	for most, size := e.Batch, 0; len(e.queue) > 0; e.queue[0], e.queue = nil, e.queue[1:] {
		m := e.queue[0]
		if l.halt != nil && m.Data.number > l.halt.number { // it would be sent again after the halt
			continue
		}
		most, size = min(most, m.Data.batch), size+len(m.Buffer)+elementBytes
		if len(batch) >= most || len(batch) > 0 && size > maxBatchBytes {
			break
		}
		batch = append(batch, m)
	}
	return batch
}

// finish follows each request.
func (l *link) finish(e *endpoint) {
	l.mu.Lock()
	e.active--
	l.dispatch(e)
	h := l.halt
	due := h != nil && h.number == l.oldest && !slices.ContainsFunc(l.endpoints, func(e *endpoint) bool { return e.active > 0 })
	l.mu.Unlock()
	if due {
		l.abort(h.err)
	}
}

// forget must be called before the window is told that m has ended.
func (l *link) forget(m *message) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.open, m.Data.number)
	for l.oldest < l.next && !l.open[l.oldest] {
		l.oldest++
	}
	if m.Data.fallback != nil {
		l.kept, m.Data.fallback = l.kept-m.Data.fallback.Size(), nil
		wait.Wake(l.room)
	}
}

// abort fails the sink, and ends all requests.
func (l *link) abort(err error) {
	l.out.Abort(err)
	l.stop()
}

// Close implements window.Link.
func (l *link) Close() {
	l.mu.Lock() // so that dispatch starts nothing during the wait
	l.stop()
	l.mu.Unlock()
	l.requests.Wait()
	for _, e := range l.endpoints {
		e.close()
	}
	if l.fallbacks != nil {
		l.fallbacks.Close()
	}
}
