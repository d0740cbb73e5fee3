// Package window is the sink of brokers that answer each message on its own, and may refuse one message and take the next.
//
// Such a broker keeps the order of a key only if the key has one unanswered message at a time. So later messages of that key wait here, while
// other keys are pipelined. The topic is no part of the key, because one stream or queue may get several topics. Messages without a key have
// no order, nor have those that are Unordered. A Link that is a Batcher gets several messages of a busy key at a time.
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
	"github.com/walferry/walferry/internal/route"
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
	Unordered bool // it waits for no message of its key, and none waits for it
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
//
// A message is pending from Publish until it is acknowledged, dropped or failed. Meanwhile it is in one of four states:
//
//   - It waits for an earlier message of its key, which points to it with next.
//   - It is in ready.
//   - The Link has it, and owes an answer. Only then is Message.sent not zero.
//   - It pauses after Again, until its timer puts it into ready.
//
// Publish and Flush run in the caller's goroutine, and send gives the ready messages to the Link in another. Answers come from any goroutine.
//
// There are two locks, because callbacks must run one at a time, but must not hold up Publish and send. An answer holds calls from its beginning
// to its end. It takes mu within that for each change of the state, and releases mu before each callback. calls is never taken while mu is held.
type Sink[T any] struct {
	// These fields are not replaced after the first event.
	cfg       broker.Config
	limits    Limits
	link      Link[T]
	batcher   Batcher[T]       // link, if that is a Batcher; otherwise nil
	router    *route.Router    // only Publish uses it
	seed      maphash.Seed     // for the hashes of keys
	began     time.Time        // when the Sink was made
	fallbacks broker.Fallbacks // nil unless messages can become dead letters

	// work wakes send when a message has become ready, or may be sent because another one is answered.
	work chan struct{}
	// progress wakes Publish or Flush when a message has ended.
	progress chan struct{}
	// closing ends the goroutines. Close closes it once, and then waits for them.
	closing    chan struct{}
	close      sync.Once
	goroutines sync.WaitGroup
	// lastAck is when a message was last acknowledged or replaced by its dead letter, in nanoseconds since began. It is 0 before the first.
	lastAck atomic.Int64

	// calls serializes the answers and their callbacks. It guards failing.
	calls sync.Mutex
	// failing is the message that broker.Config.Failing was last told of, or nil if that has passed.
	failing *Message[T]

	// mu guards all following fields, and the index, next and sent of each pending message.
	mu sync.Mutex
	// pending has the pending messages in no order. For each of them, pending[m.index] is m.
	pending []*Message[T]
	// oldest caches the pending message with the lowest number. It is nil if that must be searched again.
	oldest *Message[T]
	// added is the number of the newest message.
	added uint64
	// ready has the messages that may be sent, in the order of their release. It has at most one of each key that has an order.
	ready []*Message[T]
	// last has the newest pending message of each key, by Message.key. The next message of that key is chained to it.
	last map[uint64]*Message[T]
	// free has acknowledged messages, which Publish reuses with their buffers.
	free []*Message[T]
	// open counts the pending messages, and those whose callback Flush still has to wait for. Publish waits while it is at Limits.Pending.
	open int
	// bytes is the size of those messages, and kept that of their fallbacks. MaxBuffered limits each sum, but a single message always fits.
	// Neither is kept up to date after a failure.
	bytes, kept int
	// sent counts the messages for which the Link owes an answer. It is at most Limits.Sent.
	sent int
	// failed is the first error of the Sink. Once it is set, it never changes, and no message is added or sent.
	failed error
	// waits says why the broker does not take messages. A change needs both locks, so either is enough to read it.
	waits waits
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
	m.Unordered = false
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
	if m.Key != nil && !m.Unordered {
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
