package nats

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/broker/window"
	"github.com/walferry/walferry/route"
	"github.com/walferry/walferry/sink"
)

// maxSent limits the messages that wait for an answer. A server drops what exceeds the queue of a stream, which had 10,000 places before 2.12.
const maxSent = 4096

// maxPending limits the messages that are not acknowledged. Each takes about a kilobyte besides its bytes.
const maxPending = 6144

// message is an event on its way.
type message = window.Message[flight]

// flight is what the link keeps with a message.
type flight struct {
	fields []field // the first is the id

	// The following are set for each try.
	target   *target
	floor    uint64 // the last sequence that its stream had acknowledged
	due      time.Time
	silences int // how many tries got no answer
}

// link implements window.Link.
type link struct {
	*Conn
	out         *window.Sink[flight]
	targets     targets
	losses      *lossWatch
	maxPayload  int
	prefix      string   // of topics
	cloudEvents []string // see Broker
	goroutines  sync.WaitGroup

	// Publish uses these.
	scope   []byte // see identify
	scratch []byte
	encoder encoder

	// Prepare uses these.
	using func(context.Context, broker.Identity) error // may be nil
	used  *target                                      // of its last call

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
		Conn: c, losses: newLossWatch(cfg), maxPayload: c.MaxPayload(), prefix: cfg.Route.TopicPrefix, cloudEvents: b.CloudEvents, scope: []byte(b.Database),
		msg: nats.Msg{Header: nats.Header{}}, inbox: c.nc.NewInbox() + ".", waiting: map[uint64]*message{}, doubts: make(chan doubt, maxSent), using: cfg.Using,
	}
	l.targets = targets{conn: c, losses: l.losses, log: b.Log, byName: map[string]*target{}, byTopic: map[string]lookup{}}
	if !cfg.Resumes {
		l.scope = []byte(rand.Text())
	}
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
	l.out = window.New(cfg, window.Limits{Pending: min(b.MaxRecords, maxPending), Sent: maxSent, Answer: 2 * (lastTry + patience)}, l)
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
	m.Data = flight{fields: l.encoder.encode(m.Data.fields[:0], &m.Message, l.identify(m, ev), cloudEvents)}
	size := sizeOf(m.Data.fields)
	if size > maxHeaders {
		return route.Reject(route.TooLarge, "its key and headers have %d bytes, JetStream allows %d", size, maxHeaders)
	}
	if size += len(m.Value); size > l.maxPayload {
		return route.Reject(route.TooLarge, "it has %d bytes with its headers, max_payload of the NATS server allows %d", size, l.maxPayload)
	}
	t, err := l.targets.find(ctx, m.Topic)
	if err == nil && t.tooSmallFor(size) {
		t, err = l.targets.findAnew(ctx, m.Topic)
	}
	if err == nil && t.tooSmallFor(size) {
		return route.Reject(route.Refused, "it has %d bytes with its headers, max_msg_size of stream %s allows %d", size, t.Config.Name, t.Config.MaxMsgSize)
	}
	if err == nil && t != nil && t != l.used && l.using != nil {
		if err := l.using(ctx, identity(t.Config.Name, t.Created)); err != nil {
			return err
		}
		l.used = t
	}
	return err
}

// identify returns the id by which a stream drops a repeated message. It is valid until the next call.
//
// The id is the same only for the same write of the same event to the same subject, within one scope. The scope of a bridge is its database,
// so that it lasts over a crash. Any other sink has a scope of its own, because a command repeats events on purpose. A restored server uses positions
// again, but at other times. An event without a position is told by its table, its transaction and its content.
func (l *link) identify(m *message, ev *decode.Event) []byte {
	b := appendParts(l.scratch[:0], l.scope, []byte(m.Topic), ev.ID, ev.AggregateID)
	b = binary.BigEndian.AppendUint64(b, uint64(ev.Committed.UnixMicro()))
	b = ev.Position.AppendText(binary.BigEndian.AppendUint32(b, ev.XID))
	if !ev.Position.InWAL() || ev.Committed.IsZero() {
		content := sha256.Sum256(ev.Payload)
		b = appendParts(b, content[:], ev.Type, []byte(m.Ref.Table))
	}
	sum := sha256.Sum256(b)
	l.scratch = base64.RawURLEncoding.AppendEncode(b[:0], sum[:18])
	return l.scratch
}

func appendParts(b []byte, parts ...[]byte) []byte {
	for _, part := range parts {
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(part))), part...)
	}
	return b
}

// Send implements window.Link.
func (l *link) Send(m *message) error {
	t, err := l.targets.find(l.alive, m.Topic)
	if err != nil {
		return err
	}
	if why := t.refuses(m.Topic); why != "" {
		l.out.Again(m, backOff(m), why)
		return nil
	}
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
	l.msg.Subject, l.msg.Data = m.Topic, m.Value
	m.Data.target, m.Data.floor, m.Data.due = t, t.end.last.Load(), time.Now().Add(min(firstTry<<min(m.Data.silences, 4), lastTry))
	l.mu.Lock()
	l.tries++
	l.waiting[l.tries] = m
	l.mu.Unlock()
	l.reply = strconv.AppendUint(append(l.reply[:0], l.inbox...), l.tries, 36)
	l.msg.Reply = string(l.reply)
	if err := l.nc.PublishMsg(&l.msg); err != nil {
		if errors.Is(err, nats.ErrConnectionClosed) {
			<-l.alive.Done() // the client is about to say why
		}
		l.broken(err)
		return context.Cause(l.alive)
	}
	return nil
}

// take returns the message that a reply is for, or nil if its try was given up.
func (l *link) take(reply string) *message {
	try, _ := strconv.ParseUint(strings.TrimPrefix(reply, l.inbox), 36, 64) // no try has the number 0
	l.mu.Lock()
	defer l.mu.Unlock()
	m := l.waiting[try]
	delete(l.waiting, try)
	return m
}

// Close implements window.Link.
func (l *link) Close() {
	l.Conn.Close()
	l.goroutines.Wait()
}
