// Package tracing adds the wait and the publishing of an event to the trace of its writer, and sends these spans to a
// collector by OTLP over HTTP. The standard OTEL_* variables configure it.
//
// It does without OpenTelemetry's SDK, whose HTTP exporter links gRPC, and whose sampler is asked only after a span's
// context and options are built.
//
// Traps:
//   - Tracer.MaySample runs for each event, and Span.End in the callback of a sink. Neither may block, and the first
//     must not allocate.
//   - A collector rejects a whole request for one string that is not UTF-8.
//   - The endpoint and the headers may have secrets, and the text of an error may have users' values. No span, log or
//     error repeats them.
//
// Package publish feeds it in spans.go, and the module test/traces tests it.
package tracing

import (
	"context"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/retryafter"
)

// Tracer samples events, and exports their spans in the background. It is safe for concurrent use.
type Tracer struct {
	settings *Settings
	queue    chan *Span
	full     chan struct{} // says that the queue has a batch
	dropped  atomic.Int64  // spans that were given up, and are not in the log yet
	failing  atomic.Bool   // the collector did not take the last request
	log      atomic.Pointer[zerolog.Logger]

	closing, ended chan struct{}
	abort          context.CancelFunc
}

// Start returns a Tracer. It must be closed.
func Start(ctx context.Context, s *Settings) *Tracer {
	t := &Tracer{
		settings: s,
		queue:    make(chan *Span, s.queue),
		full:     make(chan struct{}, 1),
		closing:  make(chan struct{}),
		ended:    make(chan struct{}),
	}
	t.LogTo(zerolog.Nop())
	ctx, t.abort = context.WithCancel(context.WithoutCancel(ctx))
	go func() {
		defer close(t.ended)
		t.export(ctx)
	}()
	return t
}

// LogTo sets the log for trouble with the collector.
func (t *Tracer) LogTo(log zerolog.Logger) { t.log.Store(&log) }

// lastChance is how long Close waits for a collector that has not failed.
const lastChance = 500 * time.Millisecond

// Close sends the spans that wait, unless the collector is away or slow.
func (t *Tracer) Close() {
	close(t.closing)
	if t.failing.Load() {
		t.abort()
	}
	defer time.AfterFunc(lastChance, t.abort).Stop()
	<-t.ended
	t.abort()
}

// Event is what spans say about an event. It has neither key nor payload.
type Event struct {
	System, Topic string // the kind of broker, and where in it the event goes
	Database      string
	Source        string // the table; empty for a logical message
	ID            []byte
	Position      event.Position
	Committed     time.Time // when its wait began; zero: there is no span for the wait
}

// Span stands for the wait of an event, which has ended, and for its publishing.
type Span struct {
	Event
	tracer         *Tracer
	parent         parent
	state          string // the header tracestate
	waitID, sendID uint64
	began, ended   time.Time
	failure        string
}

// The limits of what a writer can make a span keep, in bytes. W3C Trace Context allows dropping a longer tracestate.
const maxID, maxState = 128, 512

// Begin starts the publishing of e, given the values of its headers. It returns nil if they have no trace that is
// sampled. It copies what it needs.
func (t *Tracer) Begin(traceparent, tracestate []byte, e Event) *Span {
	text, _ := nextParent(traceparent)
	if text == nil || !t.settings.sampler.takes(text) {
		return nil
	}
	p, ok := parseParent(text)
	if !ok {
		return nil
	}
	s := &Span{Event: e, tracer: t, parent: p, waitID: rand.Uint64() | 1, sendID: rand.Uint64() | 1, began: time.Now()}
	s.ID = append([]byte(nil), e.ID[:min(len(e.ID), maxID)]...)
	if len(tracestate) <= maxState && len(traceparent) == len(text) { // a format that wraps one header wraps both
		s.state = strings.TrimSpace(string(tracestate))
	}
	return s
}

// End ends the publishing. failure is "" if the broker has acknowledged the event, and else one word. If the queue is
// full, the spans are dropped.
func (s *Span) End(failure string) {
	s.ended = time.Now()
	s.failure = failure
	t := s.tracer
	select {
	case t.queue <- s:
	default:
		t.dropped.Add(s.count())
	}
	if len(t.queue) >= t.settings.batch {
		select {
		case t.full <- struct{}{}:
		default:
		}
	}
}

// count returns how many spans s stands for.
func (s *Span) count() int64 {
	if s.Committed.IsZero() {
		return 1
	}
	return 2
}

// export sends batches until the Tracer is closed and its queue is empty, or until ctx ends.
func (t *Tracer) export(ctx context.Context) {
	transport := &http.Transport{
		Proxy:           http.ProxyFromEnvironment,
		TLSClientConfig: t.settings.tls,
		IdleConnTimeout: time.Minute,
	}
	defer transport.CloseIdleConnections()
	e := exporter{Tracer: t, client: &http.Client{
		Transport: retryafter.Transport{Next: transport}, Timeout: t.settings.timeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }, // the headers are for this server only
	}}
	tick := time.NewTicker(t.settings.delay)
	defer tick.Stop()
	for last := false; !last; {
		select {
		case <-t.full:
		case <-tick.C:
		case <-t.closing:
			last = true
		}
		for len(t.queue) > 0 {
			e.deliver(ctx)
			if !last && len(t.queue) < t.settings.batch {
				break // the rest waits for a full batch or the next tick
			}
		}
		e.report(last)
	}
}

// MaySample reports whether a traceparent that is sampled may be anywhere in text. It spares the events that are not
// sampled the parsing of JSON.
func (t *Tracer) MaySample(text []byte) bool {
	if len(text) == parentSize && text[spanAt-1] == '-' { // the usual case needs no search
		return t.settings.sampler.takes(text)
	}
	for found, rest := nextParent(text); found != nil; found, rest = nextParent(rest) {
		if t.settings.sampler.takes(found) {
			return true
		}
	}
	return false
}
