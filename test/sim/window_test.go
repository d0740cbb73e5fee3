package sim

import (
	"bytes"
	"context"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/window"
)

// The faults of a broker that answers each message on its own.
var (
	linkCut        = fault{name: "window: connection cut", breaks: true, only: windows, plan: planNext}
	linksCut       = fault{name: "window: many connections cut in a row", breaks: true, only: windows, plan: planSeries}
	messageLost    = fault{name: "window: message lost", breaks: true, only: windows, plan: planNext}
	answerLost     = fault{name: "window: message stored, and its answer lost", breaks: true, only: windows, plan: planNext}
	messageRefused = fault{name: "window: message refused for now", breaks: true, only: windows, plan: planNext}
	storedRefused  = fault{name: "window: message stored, and refused for now", breaks: true, only: windows, plan: planNext}
	messageFailed  = fault{name: "window: message failed", breaks: true, only: windows, plan: planNext}
	brokerBlocks   = fault{name: "window: broker blocked", breaks: true, only: windows, plan: planNext}
	overtaken      = fault{name: "window: message stored before an earlier one"}
	batchStored    = fault{name: "window: batch stored"}
	batchSplit     = fault{name: "window: batch refused or unanswered"}
	lateMessage    = fault{name: "window: message of a former holder of the slot stored"}
)

// planNext lets a fault strike at its next opportunities.
func planNext(w *world, r *rand.Rand, f *fault) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.planned[f] += 1 + r.IntN(2)
}

// planSeries lets a fault strike so often that the bridge suspects an event.
func planSeries(w *world, r *rand.Rand, f *fault) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.planned[f] += 4 + r.IntN(12)
}

// strikesNow returns the first of the faults that is planned, and counts it. It returns nil if none is.
func (w *world) strikesNow(candidates ...*fault) (f *fault) {
	w.mu.Lock()
	for _, c := range candidates {
		if w.planned[c] > 0 {
			w.planned[c]--
			f = c
			break
		}
	}
	w.mu.Unlock()
	if f != nil {
		w.struck(f)
	}
	return f
}

// receiver judges the messages of one session.
type receiver interface {
	// publishes is told of each event that the session hands to its sink.
	publishes(id string)
	// stores is told of each message that the broker stores. repeated says that the broker has stored and refused it before.
	stores(topic string, r *kmsg.Record, repeated bool)
}

// receiver returns the judge of the session that a process has begun.
func (w *world) receiver(p *process) receiver {
	if w.table != nil {
		return w.table.receiver(p)
	}
	return streamReceiver{w.history, p.latestStream()}
}

// windowBroker is a broker like JetStream or RabbitMQ, as one process sees it. Its sink is the real window.
type windowBroker struct{ process *process }

// Open implements broker.Broker.
func (b windowBroker) Open(ctx context.Context, cfg broker.Config) (sink.Sink, error) {
	p, w := b.process, b.process.world
	p.requests(int16(kmsg.Metadata))
	if err := p.reach(ctx); err != nil {
		return nil, err
	}
	if w.brokersAreDown() {
		return nil, refused("tcp")
	}
	l := &link{process: p, to: w.receiver(p), closed: make(chan struct{})}
	w.mu.Lock()
	l.r = w.random(streamWire + w.wires)
	w.wires++
	w.mu.Unlock()
	l.maxBatch = pick(l.r, 0, 3, 500)
	l.sink = window.New(cfg, w.profile.window, l)
	return l.sink, nil
}

// Classify implements broker.Broker. The bridge knows the errors of the network and of the window.
func (windowBroker) Classify(error) (class sink.Class, hint string, ok bool) { return "", "", false }

// Traits implements broker.Broker.
func (windowBroker) Traits() broker.Traits { return broker.Traits{Name: "the simulated broker"} }

// reach waits while the process is frozen, and fails if it is dead.
func (p *process) reach(ctx context.Context) error {
	if err := p.awake(ctx); err != nil {
		return err
	}
	if p.isKilled() {
		return refused("tcp")
	}
	return nil
}

// storage says what has become of a message. The broker drops the repetition of one that it has stored in a batch, as JetStream does by its id.
type storage struct{ stored, inBatch bool }

// link implements window.Link and window.Batcher. Each message or batch travels on its own, so it may overtake others.
type link struct {
	process  *process
	sink     *window.Sink[storage]
	to       receiver
	closed   chan struct{}
	r        *rand.Rand // belongs to Send, like sent
	sent     int
	maxBatch int

	mu     sync.Mutex // guards the following
	cut    bool
	newest int // the highest number of a stored message
}

// message is a copy of what was sent, with what chance has decided about it.
type message struct {
	original     *window.Message[storage]
	number       int
	topic        string
	record       kmsg.Record
	there, pause time.Duration
}

var errReset = &net.OpError{Op: "write", Net: "tcp", Err: syscall.ECONNRESET}

func (l *link) Prepare(_ context.Context, m *window.Message[storage], ev *decode.Event) error {
	m.Data = storage{}
	l.to.publishes(string(ev.ID))
	return nil
}

func (l *link) Joins(batch []*window.Message[storage], _ *window.Message[storage]) bool {
	return len(batch) < l.maxBatch
}

func (l *link) Send(m *window.Message[storage]) error {
	return l.SendBatch([]*window.Message[storage]{m})
}

func (l *link) SendBatch(batch []*window.Message[storage]) error {
	if l.isCut() {
		return errReset
	}
	l.process.requests(int16(kmsg.Produce))
	var copies []*message
	for _, m := range batch {
		copies = append(copies, l.copyOf(m))
	}
	l.process.world.messages.Go(func() { l.carry(batch, copies) })
	return nil
}

func (l *link) copyOf(m *window.Message[storage]) *message {
	l.sent++
	sent := &message{
		original: m, number: l.sent, topic: m.Topic, record: kmsg.Record{Key: bytes.Clone(m.Key), Value: bytes.Clone(m.Value)},
		there: upTo(l.r, l.process.world.profile.latency+1), pause: upTo(l.r, pick(l.r, 10*time.Millisecond, 2*time.Second)),
	}
	for _, h := range m.Headers {
		sent.record.Headers = append(sent.record.Headers, kmsg.Header{Key: h.Key, Value: bytes.Clone(h.Value)})
	}
	return sent
}

func (l *link) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cut = true
	close(l.closed)
}

func (l *link) isCut() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.cut
}

// reset breaks the connection.
func (l *link) reset() {
	l.mu.Lock()
	l.cut = true
	l.mu.Unlock()
	l.sink.Abort(broker.Disconnected(errReset))
}

// wait lets time pass, and reports whether the connection still stands.
func (l *link) wait(d time.Duration) bool {
	if d > 0 {
		select {
		case <-time.After(d):
		case <-l.closed:
		}
	}
	return !l.isCut()
}

// carry takes messages to the broker, and the answer back. What a frozen process has sent arrives when it thaws, also on a link that it has closed.
func (l *link) carry(batch []*window.Message[storage], copies []*message) {
	p, w, m := l.process, l.process.world, copies[0]
	if !l.wait(m.there) {
		return
	}
	if p.reach(context.Background()) != nil || w.brokersAreDown() {
		w.interrupted()
		l.reset()
		return
	}
	f := w.strikesNow(&linkCut, &linksCut, &messageLost, &answerLost, &messageRefused, &storedRefused, &messageFailed, &brokerBlocks)
	if f == &brokerBlocks {
		l.sink.Block("low on memory")
		open := l.wait(3 * m.pause)
		w.interrupted()
		l.sink.Block("")
		if !open || p.isKilled() {
			return
		}
	}
	if f != &messageLost && f != &messageRefused && f != &messageFailed {
		l.store(copies)
	}
	if !l.wait(w.answerDelay()) || p.reach(context.Background()) != nil {
		return
	}
	if len(batch) > 1 && f != nil && f != &linkCut && f != &linksCut && f != &brokerBlocks {
		w.struck(&batchSplit)
		l.sink.Split(batch)
		return
	}
	switch f {
	case &linkCut, &linksCut:
		l.reset()
	case &messageLost, &answerLost:
	case &messageRefused, &storedRefused:
		l.sink.Again(m.original, m.pause, "the queue is full")
	case &messageFailed:
		l.sink.Fail(m.original, errReset)
	default:
		for _, original := range batch {
			l.sink.Ack(original, -1)
		}
	}
}

func (l *link) store(copies []*message) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if copies[0].number < l.newest {
		l.process.world.struck(&overtaken)
	}
	if len(copies) > 1 {
		l.process.world.struck(&batchStored)
	}
	for _, m := range copies {
		l.newest = max(l.newest, m.number)
		if was := m.original.Data; !was.inBatch {
			l.to.stores(m.topic, &m.record, was.stored)
			m.original.Data = storage{stored: true, inBatch: len(copies) > 1}
		}
	}
}

// answerDelay returns how long the answer to a message takes.
func (w *world) answerDelay() time.Duration {
	w.mu.Lock()
	slow := w.slow
	w.mu.Unlock()
	if slow > 0 {
		w.struck(&slowAcks)
	}
	return w.profile.latency/2 + slow
}

// interrupted notes that a fault which began earlier has held a process up until now.
func (w *world) interrupted() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.breaks++
}

// streamReceiver judges the messages of a stream by the rules for Kafka. Each key counts as a partition of its own.
type streamReceiver struct {
	history *history
	stream  *stream
}

func (streamReceiver) publishes(string) {}

func (s streamReceiver) stores(topic string, r *kmsg.Record, repeated bool) {
	h := s.history
	h.mu.Lock()
	defer h.mu.Unlock()
	at := place{topic: topic}
	if e := h.byID[header(r, "id")]; e != nil {
		at.partition = e.partition
	}
	if repeated {
		s.stream.due[at]--
	}
	b := &batch{by: s.stream}
	b.behind, b.late = h.world.behind(s.stream)
	if b.behind != nil {
		h.world.struck(&lateMessage)
	}
	h.appended(at, b, r)
}
