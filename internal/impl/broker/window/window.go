// Package window is the sink of brokers that answer each message on its own, and may refuse one message and take the next.
//
// Such a broker keeps the order of a key only if the key has one unanswered message at a time. So later messages of that key wait here, while
// other keys are pipelined. The topic is no part of the key, because one stream or queue may get several topics. Messages without a key have
// no order. A Link that is a Batcher gets several messages of a busy key at a time.
//
// The package also has what such brokers share besides the order: dead letters after a refusal, and the ids by which duplicates are dropped.
package window

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/route"
	"github.com/walferry/walferry/sink"
)

// Link is the connection to a broker. T is what it keeps with each message.
type Link[T any] interface {
	// Prepare fills m.Data, which has the content of an earlier message, from m and ev. It runs in Publish. If the broker can never take the
	// event, the error comes from route.Reject.
	Prepare(ctx context.Context, m *Message[T], ev *decode.Event) error
	// Send sends m. One goroutine calls it, and it may block. If it returns nil, the Link answers once, from any goroutine, with Ack, Again or
	// Fail, or it calls Abort. m is reused as soon as it is answered. An error has the effect of Abort.
	Send(m *Message[T]) error
	// Close ends the connection quickly, and makes Send return.
	Close()
}

// Limits bound a Sink, together with sink.Config.MaxBuffered.
type Limits struct {
	Pending int           // messages that are not acknowledged
	Sent    int           // those of them that wait for an answer
	Answer  time.Duration // if an answer takes longer while the Sink is not blocked, it fails with ErrUnanswered

	// These are for a Batcher.
	MinBatch  int           // the least number of messages in a batch
	RoundTrip time.Duration // to the broker
}

// ErrUnanswered reports a message that the broker may or may not have stored.
var ErrUnanswered = broker.NewError(sink.Retry, "", errors.New("the broker has not answered"))

var errClosed = errors.New("the sink was closed before the event was acknowledged")

// Message is an event on its way to the broker.
type Message[T any] struct {
	route.Message
	Ref   route.EventRef
	Tries int // how often it was given to Send
	Data  T

	// Link.Prepare may set the following.
	Lane      int  // only messages of one lane wait for each other
	Refusable bool // it needs the dead letter that it may become; see Refuser
	Trial     bool // Publish waits for the answer, and returns the error of Drop

	fallback  broker.Fallback // may be nil
	kept      int             // bytes in fallback; a row can be much larger than its message
	number    uint64          // in the order of Publish
	committed time.Time
	key       uint64
	place     int // one more than that of the message before it with its key
	size      int
	at        time.Time // when the event was received
	sent      time.Time // zero unless it waits for an answer
	done      func(error)
	index     int                    // in Sink.pending; -1 once it has ended
	next      *Message[T]            // of its key
	refused   string                 // why it had to be sent again
	pause     *time.Timer            // releases it after Again; nil before the first. Sink.calls guards it
	givenUp   atomic.Pointer[string] // the reason of its dead letter; nil unless a person has asked for that
}

// Sink implements sink.Sink.
type Sink[T any] struct {
	cfg     broker.Config
	limits  Limits
	link    Link[T]
	batcher Batcher[T] // link, or nil
	router  *route.Router
	seed    maphash.Seed

	fallbacks broker.Fallbacks // may be nil

	work, progress chan struct{} // wake the sender, and Publish or Flush
	closing        chan struct{}
	close          sync.Once
	goroutines     sync.WaitGroup
	lastAck        atomic.Int64 // nanoseconds since began
	began          time.Time

	calls sync.Mutex // serializes answers and their callbacks; taken before mu

	mu      sync.Mutex // guards the following
	pending []*Message[T]
	ready   []*Message[T]          // may be sent, oldest first
	last    map[uint64]*Message[T] // the newest pending message of each key
	free    []*Message[T]
	open    int // messages whose done callback has not returned
	bytes   int
	kept    int // bytes in the fallbacks of the pending messages
	sent    int
	failed  error
	waits   waits
	added   uint64      // the number of the newest message
	oldest  *Message[T] // of the pending messages; nil if that is not known

	failing *Message[T] // what broker.Config.Failing was last told of; calls guards it
}

var _ sink.Sink = (*Sink[int])(nil)

// New returns a Sink that owns link.
func New[T any](cfg broker.Config, limits Limits, link Link[T]) *Sink[T] {
	s := &Sink[T]{
		cfg: cfg, limits: limits, link: link, router: route.New(cfg.Route), seed: maphash.MakeSeed(), began: time.Now(),
		work: make(chan struct{}, 1), progress: make(chan struct{}, 1), closing: make(chan struct{}), last: map[uint64]*Message[T]{},
	}
	s.batcher, _ = link.(Batcher[T])
	s.goroutines.Go(s.send)
	s.goroutines.Go(s.watch)
	if cfg.Busy != nil {
		s.goroutines.Go(s.watchKeys)
	}
	return s
}

// Publish implements sink.Sink.
func (s *Sink[T]) Publish(ctx context.Context, ev *decode.Event, at time.Time, done func(error)) error {
	m, err := s.take()
	if err != nil {
		return err
	}
	if err := s.router.Fill(ctx, &m.Message, ev); err != nil {
		return err
	}
	m.Ref, m.Tries, m.at, m.done = route.Ref(ev, m.Topic), 0, at, done
	m.committed = ev.Committed
	m.Refusable = false
	m.Trial = false
	m.givenUp.Store(nil)
	if err := s.link.Prepare(ctx, m, ev); err != nil {
		if poison, ok := errors.AsType[*route.PoisonError](err); ok {
			return &route.PoisonError{EventRef: m.Ref, Kind: poison.Kind, Reason: poison.Reason}
		}
		return err
	}
	m.size = len(m.Buffer)
	m.key = maphash.Bytes(s.seed, m.Key) + uint64(m.Lane) // two keys with one hash only wait for each other
	if m.Refusable && s.MakesLetters() {
		m.fallback = s.fallbacks.Keep(ev)
		m.kept = m.fallback.Size()
	}
	if m.Trial {
		return s.try(ctx, m)
	}
	return s.enter(ctx, m)
}

// enter queues m as soon as there is room.
func (s *Sink[T]) enter(ctx context.Context, m *Message[T]) error {
	for {
		if added, err := s.add(m); added || err != nil {
			return err
		}
		select {
		case <-s.progress:
		case <-ctx.Done():
			return s.interrupted(ctx)
		}
	}
}

func (s *Sink[T]) take() (m *Message[T], err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.free) - 1; n >= 0 {
		m, s.free = s.free[n], s.free[:n]
		return m, s.failed
	}
	return new(Message[T]), s.failed
}

// add queues m, unless there is no room.
func (s *Sink[T]) add(m *Message[T]) (added bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	tooLarge := s.bytes+m.size > s.cfg.MaxBuffered || s.kept > s.cfg.MaxBuffered
	full := s.open > 0 && (s.open >= s.limits.Pending || tooLarge)
	if s.failed != nil || full {
		return false, s.failed
	}
	s.kept += m.kept
	m.index, s.pending = len(s.pending), append(s.pending, m)
	s.open, s.bytes = s.open+1, s.bytes+m.size
	s.added++
	m.number = s.added
	var before *Message[T]
	if m.Key != nil {
		before, s.last[m.key] = s.last[m.key], m
	}
	if before != nil {
		before.next, m.place = m, before.place+1
	} else {
		s.release(m)
	}
	return true, nil
}

// release lets the sender have m. The caller holds s.mu.
func (s *Sink[T]) release(m *Message[T]) {
	s.ready = append(s.ready, m)
	wait.Wake(s.work)
}

func (s *Sink[T]) send() {
	for {
		select {
		case <-s.work:
		case <-s.closing:
			return
		}
		for m, batch := s.nextReady(); m != nil; m, batch = s.nextReady() {
			if err := s.transmit(m, batch); err != nil {
				s.Abort(err)
			}
		}
	}
}

func (s *Sink[T]) transmit(m *Message[T], batch []*Message[T]) error {
	if batch != nil {
		return s.batcher.SendBatch(batch)
	}
	return s.link.Send(m)
}

// nextReady returns the next message to send, or nil. batch is not nil if it begins one.
func (s *Sink[T]) nextReady() (m *Message[T], batch []*Message[T]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.ready) == 0 || s.sent >= s.limits.Sent || s.failed != nil {
		return nil, nil
	}
	m = s.ready[0]
	s.ready[0], s.ready = nil, s.ready[1:]
	batch = s.gather(m)
	now, each := time.Now(), m
	for range max(len(batch), 1) {
		each.sent, each.Tries, s.sent = now, each.Tries+1, s.sent+1
		each = each.next
	}
	return m, batch
}

// FlushLinger implements sink.Sink. No message waits for a batch.
func (s *Sink[T]) FlushLinger() {}

// Flush implements sink.Sink.
func (s *Sink[T]) Flush(ctx context.Context) error {
	for {
		s.mu.Lock()
		open, failed := s.open, s.failed
		s.mu.Unlock()
		if open == 0 {
			return failed
		}
		select {
		case <-s.progress:
		case <-ctx.Done():
			return fmt.Errorf("wait until events are acknowledged: %w", s.interrupted(ctx))
		}
	}
}

// Failed implements sink.Sink.
func (s *Sink[T]) Failed() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failed
}

// LastAck implements sink.Sink.
func (s *Sink[T]) LastAck() time.Time { return s.began.Add(time.Duration(s.lastAck.Load())) }

// Close implements sink.Sink.
func (s *Sink[T]) Close() {
	s.close.Do(func() {
		s.Abort(errClosed)
		close(s.closing)
		s.link.Close()
		s.goroutines.Wait()
		if s.fallbacks != nil {
			s.fallbacks.Close()
		}
	})
}
