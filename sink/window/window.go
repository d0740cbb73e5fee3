// Package window is the sink of brokers that answer each message on its own, and may refuse one message and take the next.
//
// Such a broker keeps the order of a key only if the key has one unanswered message at a time. So later messages of that key wait here, while
// other keys are pipelined. The topic is no part of the key, because one stream or queue may get several topics. Messages without a key have
// no order, nor have those that are Unordered. A Link that is a Batcher gets several messages of a busy key at a time.
//
// The package also has what such brokers share besides the order: dead letters after a refusal, and the ids by which duplicates are dropped.
package window

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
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

// maxKept is the size of the largest buffer that is reused. Otherwise each message could come to hold a buffer of the largest size.
const maxKept = 2 << 10

// A message may be sent quietTries times without a reason. Then the Sink gives one itself, and pauses for at least leastPause.
const (
	quietTries = 8
	leastPause = 100 * time.Millisecond
)

// Ack reports that the broker has stored m, at an offset or at -1.
func (s *Sink[T]) Ack(m *Message[T], offset int64) {
	s.calls.Lock()
	defer s.calls.Unlock()
	s.mu.Lock()
	if m.index < 0 {
		s.mu.Unlock()
		return
	}
	s.pass(m)
	s.mu.Unlock()

	s.reportPassed(m)
	s.lastAck.Store(int64(time.Since(s.began)))
	if s.cfg.Observe != nil {
		s.cfg.Observe(m.Topic, m.size, s.LastAck().Sub(m.at))
	}
	if s.cfg.Acked != nil {
		s.cfg.Acked(broker.Receipt{ID: m.Ref.ID, Topic: m.Topic, Partition: -1, Offset: offset})
	}
	m.done(nil)
	s.tell()

	s.mu.Lock()
	defer s.mu.Unlock()
	s.open, s.bytes, m.next, m.done = s.open-1, s.bytes-m.size, nil, nil
	if cap(m.Buffer) <= maxKept {
		s.free = append(s.free, m)
	}
	wait.Wake(s.progress)
}

// BetweenCallbacks implements broker.Serializer.
func (s *Sink[T]) BetweenCallbacks(do func()) {
	s.calls.Lock()
	defer s.calls.Unlock()
	do()
}

// Again has m sent once more after a pause. Later messages of its key wait. why, if not empty, says what must change for the broker to take it.
// It is also the reason of the dead letter, if a person gives m up.
func (s *Sink[T]) Again(m *Message[T], pause time.Duration, why string) {
	if why == "" && m.Tries > quietTries {
		s.mu.Lock()
		why = cmp.Or(m.refused, "an event for topic "+m.Topic+" is sent again and again, and not acknowledged: see the broker's log")
		s.mu.Unlock()
		pause = max(pause, leastPause)
	}
	s.AgainBecause(m, pause, why, why)
}

// AgainBecause is Again with another reason for the dead letter. If that is empty, m is not reported to broker.Config.Failing.
func (s *Sink[T]) AgainBecause(m *Message[T], pause time.Duration, why, reason string) {
	s.calls.Lock()
	defer s.calls.Unlock()
	s.mu.Lock()
	failed := s.failed
	if m.index >= 0 {
		s.answered(m)
		s.waits.refuse(&m.refused, why)
	}
	s.mu.Unlock()
	if failed != nil {
		s.fail(failed, false)
		return
	}
	s.tell()
	s.reportFailing(m, reason)
	if m.GivenUp() {
		pause = 0
	}
	m.pause = time.AfterFunc(pause, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.failed == nil {
			s.release(m)
		}
	})
}

// Fail reports that the broker refuses m. The Sink fails with a *sink.PublishError, or with err if that is a sink.EventError. It sends nothing
// more, and still waits for the answers to what it has sent.
func (s *Sink[T]) Fail(m *Message[T], err error) {
	s.calls.Lock()
	defer s.calls.Unlock()
	if _, ok := err.(sink.EventError); !ok { //nolint:errorlint // only the outermost error names the event
		err = &sink.PublishError{EventRef: m.Ref, Err: err}
	}
	s.mu.Lock()
	s.failed = cmp.Or(s.failed, err) // before the sender can use the place of m
	s.answered(m)
	s.mu.Unlock()
	s.fail(err, false)
}

// Drop ends m alone with err, and lets the next message of its key follow. It is for a caller of Publish that waits for m, and then puts a
// dead letter in its place.
func (s *Sink[T]) Drop(m *Message[T], err error) {
	s.calls.Lock()
	defer s.calls.Unlock()
	s.mu.Lock()
	if m.index < 0 {
		s.mu.Unlock()
		return
	}
	s.pass(m)
	s.open, s.bytes = s.open-1, s.bytes-m.size
	s.mu.Unlock()
	s.reportPassed(m)
	m.done(err)
	s.tell()
	wait.Wake(s.progress)
}

// pass removes m, and releases the next message of its key. The caller holds s.mu.
func (s *Sink[T]) pass(m *Message[T]) {
	s.remove(m)
	s.kept -= m.kept
	m.kept = 0
	m.fallback = nil
	if m.next != nil && m.next.sent.IsZero() { // otherwise it is in the same batch
		s.release(m.next)
	} else if s.last[m.key] == m {
		delete(s.last, m.key)
	}
}

// Abort fails all messages, because no more answers will come. Those that come all the same are ignored.
func (s *Sink[T]) Abort(err error) {
	s.calls.Lock()
	defer s.calls.Unlock()
	s.fail(err, true)
}

// fail ends the messages that wait for no answer, or all. The caller holds s.calls.
func (s *Sink[T]) fail(err error, all bool) {
	s.mu.Lock()
	if s.failed == nil {
		s.failed = err
	}
	err, s.ready = s.failed, nil
	ended := slices.DeleteFunc(slices.Clone(s.pending), func(m *Message[T]) bool { return !all && !m.sent.IsZero() })
	for _, m := range ended {
		s.remove(m)
	}
	s.waits.blocked = ""
	s.mu.Unlock()
	for _, m := range ended {
		m.done(err)
	}
	s.tell()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open -= len(ended)
	wait.Wake(s.progress)
}

// answered notes that m no longer waits for an answer. The caller holds s.mu.
func (s *Sink[T]) answered(m *Message[T]) {
	if m.sent.IsZero() {
		return
	}
	if s.sent == s.limits.Sent {
		wait.Wake(s.work)
	}
	m.sent, s.sent = time.Time{}, s.sent-1
}

// remove takes m out of the pending messages. The caller holds s.mu.
func (s *Sink[T]) remove(m *Message[T]) {
	s.answered(m)
	s.waits.refuse(&m.refused, "")
	if s.oldest == m {
		s.oldest = nil
	}
	n := len(s.pending) - 1
	moved := s.pending[n]
	s.pending[m.index], moved.index = moved, m.index
	s.pending[n], s.pending, m.index = nil, s.pending[:n], -1
}

// Batcher is a Link whose broker can store several messages in their order, and never one without those before it. A key then has one
// unanswered batch at a time, instead of one message.
type Batcher[T any] interface {
	// Joins reports whether m may be added to a batch, which may be empty. It runs in the goroutine of Send, and must neither block nor call the Sink.
	Joins(batch []*Message[T], m *Message[T]) bool
	// SendBatch is like Send. The Link answers with Ack for each message in order, or with Split.
	SendBatch(batch []*Message[T]) error
}

// A batch may cost the broker a sync, and many keys keep a near broker busy without batches. So a key gets them only if it has 1/busyShare of the
// pending messages, or if its round trips would add up to busyWait.
const (
	busyShare = 16
	busyWait  = 100 * time.Millisecond
)

const maxBatchBytes = 4 << 20

// queued returns how many pending messages the key of m has from m on. The caller holds s.mu.
func (s *Sink[T]) queued(m *Message[T]) int {
	if m.next == nil {
		return 1
	}
	return s.last[m.key].place - m.place + 1
}

// gather returns the batch that begins with first, or nil if that goes alone. A message that was sent before always does. The caller holds s.mu.
func (s *Sink[T]) gather(first *Message[T]) (batch []*Message[T]) {
	least, n := max(s.limits.MinBatch, 2), s.queued(first)
	if s.batcher == nil || n < least || n*busyShare < len(s.pending) && time.Duration(n)*s.limits.RoundTrip < busyWait {
		return nil
	}
	size := 0
	for m := first; m != nil && m.Tries == 0 && s.sent+len(batch) < s.limits.Sent; m = m.next {
		size += m.size
		if size > maxBatchBytes || !s.batcher.Joins(batch, m) {
			break
		}
		batch = append(batch, m)
	}
	if len(batch) < least {
		return nil
	}
	return batch
}

// Split has the messages of a batch sent one at a time, because the broker has refused it or has not answered.
func (s *Sink[T]) Split(batch []*Message[T]) {
	s.mu.Lock()
	for _, m := range batch[1:] {
		s.answered(m)
	}
	s.mu.Unlock()
	s.Again(batch[0], 0, "")
}

const (
	busyEvery = time.Second     // how often the Sink looks for a key that limits it
	busyLeast = 32              // messages that such a key has at least
	busyIdle  = 5 * time.Second // without an acknowledgement for so long, the broker is the limit
)

// watchKeys tells broker.Config.Busy of a key that has most of the pending messages at two looks in a row.
func (s *Sink[T]) watchKeys() {
	defer s.cfg.Busy(nil)
	var before uint64
	for {
		select {
		case <-wait.Next(busyEvery):
		case <-s.closing:
			return
		}
		key, busy := s.busiest()
		if key != before {
			busy = nil
		}
		before = key
		s.cfg.Busy(busy)
	}
}

// busiest returns the key that has more than half of the pending messages, if there is one and the broker takes messages.
func (s *Sink[T]) busiest() (key uint64, busy *broker.BusyKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failed != nil || s.waits.told != "" || s.lastAck.Load() == 0 || time.Since(s.LastAck()) > busyIdle {
		return 0, nil
	}
	var first *Message[T]
	most := max(busyLeast-1, len(s.pending)/2)
	for _, m := range s.pending {
		if n := s.queued(m); n > most {
			first, most = m, n
		}
	}
	if first == nil {
		return 0, nil
	}
	return first.key, &broker.BusyKey{Topic: first.Topic, EventID: first.Ref.ID, Events: most}
}

// Recaller is a Link that lets a person give up a message while the Sink goes on. Its Send passes a message that is GivenUp to Divert at once.
type Recaller[T any] interface {
	// Recall takes m back from Send, and reports whether it could. That fails if m is on its way to the broker, or the Link does not have it.
	// It must neither block nor call the Sink.
	Recall(m *Message[T]) bool
}

// GivenUp reports whether a person wants a dead letter in the place of m.
func (m *Message[T]) GivenUp() bool { return m.givenUp.Load() != nil }

// reportFailing tells broker.Config.Failing of m, if no older message is pending. The caller holds s.calls.
func (s *Sink[T]) reportFailing(m *Message[T], reason string) {
	if s.cfg.Failing == nil || reason == "" || !s.isOldest(m) {
		return
	}
	s.failing = m
	failure := &broker.Failure{EventRef: m.Ref, Reason: reason, Committed: m.committed}
	if link, ok := s.link.(Recaller[T]); ok && m.kept > 0 {
		failure.GiveUp = func() { s.giveUp(link, failure) }
	}
	s.cfg.Failing(failure)
}

// giveUp implements broker.Failure.GiveUp. It marks the message, and ends its wait. The Link then diverts it like any other.
func (s *Sink[T]) giveUp(link Recaller[T], failure *broker.Failure) {
	s.calls.Lock()
	defer s.calls.Unlock()
	m := s.failing
	if m == nil || m.Ref.Position != failure.Position {
		return
	}
	m.givenUp.Store(&failure.Reason)
	wasWaiting := m.pause.Stop() || link.Recall(m)
	s.mu.Lock()
	defer s.mu.Unlock()
	if wasWaiting && s.failed == nil {
		s.answered(m)
		s.release(m)
	}
}

// reportPassed withdraws the report about m, if there is one. The caller holds s.calls.
func (s *Sink[T]) reportPassed(m *Message[T]) {
	if s.failing == m {
		s.failing = nil
		s.cfg.Failing(nil)
	}
}

func (s *Sink[T]) isOldest(m *Message[T]) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.oldest == nil && len(s.pending) > 0 {
		s.oldest = slices.MinFunc(s.pending, func(a, b *Message[T]) int { return cmp.Compare(a.number, b.number) })
	}
	return s.oldest == m
}

// Refuser is a Sink whose Link sets Message.Refusable, and calls Divert. It implements broker.Refuser.
type Refuser[T any] struct{ *Sink[T] }

// UseFallbacks implements broker.Refuser.
func (r Refuser[T]) UseFallbacks(f broker.Fallbacks) { r.fallbacks = f }

// MakesLetters reports whether a message that is Refusable can become a dead letter.
func (s *Sink[T]) MakesLetters() bool { return s.fallbacks != nil }

// HasFallback reports whether m carries the dead letter that it may become.
func (m *Message[T]) HasFallback() bool { return m.fallback != nil }

// DivertsByRule reports whether Divert would make a dead letter of m although no person has decided so.
func (m *Message[T]) DivertsByRule(cause sink.EventError) bool {
	return m.fallback != nil && m.fallback.ByRule(cause)
}

// Divert ends m with its dead letter, if it may become one for that cause. Without a cause it does so if m is given up or its key is parked,
// so a Link calls it before it sends m. If no letter is stored, the Link still has to answer m.
func (s *Sink[T]) Divert(ctx context.Context, m *Message[T], cause sink.EventError) (stored bool, err error) {
	switch {
	case m.fallback == nil:
	case m.GivenUp():
		stored, err = m.fallback.GiveUp(ctx, *m.givenUp.Load())
	case cause == nil:
		stored, err = m.fallback.Park(ctx)
	default:
		stored, err = m.fallback.Refuse(ctx, cause)
	}
	if stored {
		s.replace(m)
	}
	return stored, err
}

// replace ends m as done. Unlike Ack, it does not count m as published.
func (s *Sink[T]) replace(m *Message[T]) {
	s.mu.Lock()
	s.open++ // nobody waits for m, so Flush must wait for its callback
	s.mu.Unlock()
	s.lastAck.Store(int64(time.Since(s.began)))
	s.Drop(m, nil)
	s.mu.Lock()
	s.open--
	s.mu.Unlock()
	wait.Wake(s.progress)
}

// try sends a message that is a Trial, and returns its result.
func (s *Sink[T]) try(ctx context.Context, m *Message[T]) error {
	done := m.done
	result := make(chan error, 1)
	m.done = func(err error) {
		if err == nil {
			done(nil)
		}
		result <- err
	}
	if err := s.enter(ctx, m); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { s.Abort(context.Cause(ctx)) })()
	return <-result
}

// waits are the reasons why the broker does not take messages.
type waits struct {
	blocked   string         // for all messages
	unblocked time.Time      // when that ended
	refused   map[string]int // how many messages have each reason
	told      string         // the last argument of broker.Config.Waiting
}

// refuse replaces the reason of a message.
func (w *waits) refuse(reason *string, why string) {
	if *reason == why {
		return
	}
	if w.refused == nil {
		w.refused = map[string]int{}
	}
	if w.refused[*reason]--; w.refused[*reason] <= 0 {
		delete(w.refused, *reason)
	}
	*reason = why
	if why != "" {
		w.refused[why]++
	}
}

// reason returns one of the reasons, and the same one while it holds.
func (w *waits) reason() string {
	switch {
	case w.blocked != "" || len(w.refused) == 0:
		return w.blocked
	case w.refused[w.told] > 0:
		return w.told
	}
	for why := range w.refused { // not the first in any order: thousands of topics may lose their reasons in that order, and each would be logged
		return why
	}
	return ""
}

// Block reports why the broker takes no message for now, or with "" that it does again. Meanwhile no answer is overdue.
func (s *Sink[T]) Block(why string) {
	s.calls.Lock()
	defer s.calls.Unlock()
	s.mu.Lock()
	if s.failed == nil {
		s.waits.blocked, s.waits.unblocked = why, time.Now()
	}
	s.mu.Unlock()
	s.tell()
}

// tell reports a change of the reason. The caller holds s.calls, without which s.waits does not change.
func (s *Sink[T]) tell() {
	why := s.waits.reason()
	if why == s.waits.told {
		return
	}
	s.mu.Lock()
	s.waits.told = why
	s.mu.Unlock()
	if s.cfg.Waiting != nil {
		s.cfg.Waiting(why)
	}
}

// interrupted returns the error of a wait that ctx has ended.
func (s *Sink[T]) interrupted(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.waits.told == "" {
		return context.Cause(ctx)
	}
	return fmt.Errorf("%w: %s", context.Cause(ctx), s.waits.told)
}

// watch fails the Sink when an answer is overdue.
func (s *Sink[T]) watch() {
	ticker := time.NewTicker(s.limits.Answer / 4)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-s.closing:
			return
		}
		if s.overdue(time.Now().Add(-s.limits.Answer)) {
			s.Abort(fmt.Errorf("%w for %v", ErrUnanswered, s.limits.Answer))
		}
	}
}

func (s *Sink[T]) overdue(before time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.waits.blocked == "" && s.waits.unblocked.Before(before) &&
		slices.ContainsFunc(s.pending, func(m *Message[T]) bool { return !m.sent.IsZero() && m.sent.Before(before) })
}
