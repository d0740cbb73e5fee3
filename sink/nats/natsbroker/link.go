package natsbroker

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/window"
)

// maxSent limits the messages that wait for an answer. A server drops what exceeds the queue of a stream, which had 10,000 places before 2.12.
const maxSent = 4096

// maxPending limits the messages that are not acknowledged. Each takes about a kilobyte besides its bytes.
const maxPending = 6144

// message is an event on its way.
type message = window.Message[flight]

// flight is what the link keeps with a message.
type flight struct {
	fields  []field // the first is the id
	via     string  // the stream that a mapping leads it to, if that stream has not kept it
	repeats bool    // it began a batch that was refused for a duplicate

	// The following are set for each try.
	target   *target    // nil if no stream takes its subject
	known    known      // the streams as they were before it was sent
	batch    []*message // not nil if it ends a batch
	foreign  bool       // a subscriber has replied; guarded by link.mu
	floor    uint64     // the last sequence that its stream had acknowledged
	due      time.Time
	silences int // how many tries got no answer
}

func (f *flight) id() string { return f.fields[0].value }

// link implements window.Link.
type link struct {
	*Conn
	out         *window.Sink[flight]
	targets     targets
	losses      *lossWatch
	refusals    *Refusals
	recalled    recalled
	maxPayload  atomic.Int64 // see readMaxPayload
	prefix      string       // of topics
	cloudEvents []string     // see Broker
	batches     bool         // see config.NATS.AtomicBatches
	goroutines  sync.WaitGroup

	// Publish uses these.
	ids     *window.IDs
	encoder encoder

	noting sync.Mutex                                   // serializes the calls of using
	using  func(context.Context, broker.Identity) error // may be nil

	answers answerParser // answered uses it

	// Send uses these.
	msg    nats.Msg
	values []string
	reply  []byte // inbox, with room for a number

	inbox   string // a reply's subject is this and the number of the try
	mu      sync.Mutex
	tries   uint64
	waiting map[uint64]*message // by the number of their try
	doubts  chan doubt
}

// watchedSink is the sink. It implements broker.LossWatcher.
type watchedSink struct {
	*window.Sink[flight]
	*lossWatch
	alive context.Context
}

func (s watchedSink) Await(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-s.alive.Done():
		return context.Cause(s.alive)
	}
}

// Open implements broker.Broker.
func (b Broker) Open(ctx context.Context, cfg broker.Config) (sink.Sink, error) {
	c, err := b.Connect(ctx)
	if err != nil {
		return nil, err
	}
	l := &link{
		Conn: c, refusals: b.Refusals, losses: newLossWatch(cfg), prefix: cfg.Route.TopicPrefix, cloudEvents: b.CloudEvents, ids: window.NewIDs(b.Database, cfg),
		msg: nats.Msg{Header: nats.Header{}}, inbox: c.nc.NewInbox() + ".", waiting: map[uint64]*message{}, doubts: make(chan doubt, maxSent), using: cfg.Using,
	}
	l.targets = targets{conn: c, losses: l.losses, log: b.Log, directory: b.directory(c, l.prefix), looked: map[string]time.Time{}}
	if l.prefix != "" {
		err = b.providePrefixed(ctx, c, l.prefix)
	}
	if err == nil {
		err = l.targets.review(ctx, l.losses.names())
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	limits := window.Limits{Pending: min(b.MaxRecords, maxPending), Sent: maxSent, Answer: 2 * (lastTry + patience), MinBatch: minBatch, RoundTrip: c.roundTrip}
	l.batches = b.AtomicBatches
	if !l.batches && cfg.Busy != nil {
		cfg.Busy = advisingBatches(cfg.Busy)
	}
	l.out = window.New(cfg, limits, l)
	if _, err := c.nc.Subscribe(l.inbox+"*", l.answered); err != nil {
		l.out.Close()
		return nil, explain(err)
	}
	l.goroutines.Go(l.expire)
	l.goroutines.Go(l.watch)
	for range verifiers {
		l.goroutines.Go(l.settleDoubts)
	}
	return watchedSink{l.out, l.losses, l.alive}, nil
}

// Prepare implements window.Link.
func (l *link) Prepare(ctx context.Context, m *message, ev *decode.Event) error {
	if !isSubject(m.Topic) {
		return route.Reject(route.Unroutable, "its topic is no NATS subject: it has a dot at an end, or two in a row")
	}
	cloudEvents := l.cloudEvents != nil && route.Allows(l.cloudEvents, m.Topic[len(l.prefix):])
	m.Data = flight{fields: l.encoder.encode(m.Data.fields[:0], &m.Message, l.ids.OfWrite(&m.Ref, ev), cloudEvents)}
	size := sizeOf(m.Data.fields)
	if size > maxHeaders {
		return route.Reject(route.TooLarge, "its key and headers have %d bytes, JetStream allows %d", size, maxHeaders)
	}
	size += len(m.Value)
	if size > int(l.maxPayload.Load()) && size > l.readMaxPayload() {
		return route.Reject(route.TooLarge, "it has %d bytes with its headers, max_payload of the NATS server allows %d", size, l.maxPayload.Load())
	}
	t, err := l.targets.find(ctx, m.Topic)
	if err != nil {
		return err
	}
	limit, err := l.limiting(ctx, t, m.Topic, size)
	if err != nil {
		return err
	}
	if limit.tooSmallFor(size) {
		return route.Reject(route.Refused, "it has %d bytes with its headers, max_msg_size of stream %s allows %d", size, limit.Config.Name, limit.Config.MaxMsgSize)
	}
	if t == nil {
		m.Data.fields[0].value = unchecked + m.Data.id()[len(unchecked):]
		return nil
	}
	return l.note(ctx, t)
}

// readMaxPayload reads the limit, which a server may change at any time. Events within the last one do not ask, because the client holds its
// lock while a write blocks. If the client then refuses one, the next sink rejects it.
func (l *link) readMaxPayload() int {
	limit := l.MaxPayload()
	l.maxPayload.Store(int64(limit))
	return limit
}

// note tells broker.Config.Using of a stream, once. No acknowledgement of the stream counts before that.
func (l *link) note(ctx context.Context, t *target) error {
	if t.noted.Load() {
		return nil
	}
	l.noting.Lock()
	defer l.noting.Unlock()
	if l.using != nil {
		if err := l.using(ctx, identity(t.Config.Name, t.Created)); err != nil {
			return err
		}
	}
	t.noted.Store(true)
	return nil
}

// Send implements window.Link.
func (l *link) Send(m *message) error {
	if seen, ok := l.recalled.find(m.Data.id()); ok {
		l.acknowledge(m, seen.target, 0, seen.sequence)
		return nil
	}
	t, why, err := l.destination(m)
	if err != nil {
		return err
	}
	if why != "" {
		l.out.Again(m, backOff(m), why)
		return nil
	}
	t.use(m.Topic)
	l.fill(m)
	l.expect(m, t, nil)
	return l.publish()
}

// destination returns the stream that is expected to take m, or nil. why is not empty if m must not be sent yet.
func (l *link) destination(m *message) (t *target, why string, err error) {
	switch {
	case m.Data.via != "":
		t, err = l.targets.named(l.alive, m.Data.via)
		if t == nil {
			return nil, fmt.Sprintf("stream %s has answered, but is not in walferry's account and domain: log in to those of the stream", m.Data.via), err
		}
		return t, t.refuses(anySubject), err
	case m.Tries > 1:
		t, err = l.targets.findAnew(l.alive, m.Topic)
	default:
		t, err = l.targets.find(l.alive, m.Topic)
	}
	return t, t.refuses(m.Topic), err
}

// fill makes l.msg the message m.
func (l *link) fill(m *message) {
	clear(l.msg.Header)
	l.values = l.values[:0]
	for _, f := range m.Data.fields {
		if earlier := l.msg.Header[f.name]; earlier != nil {
			l.msg.Header[f.name] = append(earlier, f.value)
			continue
		}
		n := len(l.values)
		l.values = append(l.values, f.value)
		l.msg.Header[f.name] = l.values[n : n+1 : n+1]
	}
	l.msg.Subject, l.msg.Data, l.msg.Reply = m.Topic, m.Value, ""
}

// expect lets l.msg ask for an answer, for m or for the batch that it ends.
func (l *link) expect(m *message, t *target, batch []*message) {
	f := &m.Data
	f.target, f.known, f.batch, f.foreign = t, l.targets.known(), batch, false
	f.due = time.Now().Add(min(firstTry<<min(f.silences, 4), lastTry))
	if t != nil {
		f.floor = t.end.last.Load()
	}
	l.mu.Lock()
	l.tries++
	l.waiting[l.tries] = m
	l.mu.Unlock()
	l.reply = strconv.AppendUint(append(l.reply[:0], l.inbox...), l.tries, 36)
	l.msg.Reply = string(l.reply)
}

// publish sends l.msg.
func (l *link) publish() error {
	if err := l.nc.PublishMsg(&l.msg); err != nil {
		if errors.Is(err, nats.ErrMaxPayload) {
			return broker.NewError(sink.Retry, "", fmt.Errorf("max_payload of the NATS server was just lowered to %d: %w", l.readMaxPayload(), err))
		}
		if errors.Is(err, nats.ErrConnectionClosed) {
			<-l.alive.Done() // the client is about to say why
		}
		l.broken(err)
		return context.Cause(l.alive)
	}
	return nil
}

// take returns the message that a reply is for, or nil if its try was given up. A foreign reply is only noted: the stream's may follow.
func (l *link) take(reply string, foreign bool) *message {
	try, _ := strconv.ParseUint(strings.TrimPrefix(reply, l.inbox), 36, 64) // no try has the number 0
	l.mu.Lock()
	defer l.mu.Unlock()
	m := l.waiting[try]
	if m != nil && foreign {
		m.Data.foreign = true
		return nil
	}
	delete(l.waiting, try)
	return m
}

// Close implements window.Link.
func (l *link) Close() {
	l.Conn.Close()
	l.goroutines.Wait()
}
