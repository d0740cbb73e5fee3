package rabbitmq

import (
	"context"
	"errors"
	"strings"
	"sync"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/window"
)

// link implements window.Link on one channel at a time.
//
// The server refuses a message by closing the channel, so only a message that was alone can be blamed. If there were several, the link connects
// again and repeats each of them alone. That causes duplicates, so a message that is unlike those before it is sent alone in the first place.
type link struct {
	layout   layout
	sink     *output
	backoffs backoffs

	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	flights chan *flight  // in the order of sending
	idle    chan struct{} // a hint that flying is empty

	// Only Send uses these.
	channel  *channel
	accepted accepted

	mu     sync.Mutex
	flying map[name]*flight
}

// name is what a return tells of its message. No two messages with one name are on their way together.
type name struct{ topic, id string }

// flight is a message that waits for its confirm.
type flight struct {
	m               *message
	channel         *channel
	confirm         *amqp.DeferredConfirmation // nil if the channel had closed before the message was sent
	alone, returned bool
}

// newSink returns a sink that owns c.
func newSink(ctx context.Context, c *channel, options config.RabbitMQ, cfg broker.Config, limits window.Limits) *output {
	l := &link{
		layout:  layout{config: options, sources: cfg.Route.Sources, prefix: cfg.Route.TopicPrefix, table: amqp.Table{}},
		flights: make(chan *flight, maxSent), idle: make(chan struct{}, 1), accepted: newAccepted(maxAddresses), flying: map[name]*flight{},
	}
	l.ctx, l.cancel = context.WithCancel(context.WithoutCancel(ctx))
	l.sink = newOutput(window.New(cfg, limits, l), options, cfg)
	l.use(c)
	l.sink.workers.Go(l.collect)
	return l.sink
}

// use makes c the channel of the following messages.
func (l *link) use(c *channel) {
	l.channel = c
	l.layout.frame.Store(int64(c.conn.Config.FrameSize))
	l.sink.workers.Go(func() { c.watch(l.ctx, l.sink.Sink) })
}

// Prepare implements window.Link.
func (l *link) Prepare(_ context.Context, m *message, ev *decode.Event) error {
	if err := l.layout.prepare(m, ev); err != nil {
		return err
	}
	l.sink.prepare(m)
	return nil
}

// Send implements window.Link.
func (l *link) Send(m *message) error {
	if ended, err := l.sink.divert(l.ctx, m); ended || err != nil {
		return err
	}
	to, size := addressOf(m), len(m.Value) // m is reused once it is answered
	if why, held := l.backoffs.hold(backoffOf(m)); held {
		l.sink.Again(m, recheck, why)
		return nil
	}
	f := &flight{m: m, alone: m.Data.suspect || !l.accepted.covers(to, size)}
	if err := l.publish(f); err != nil || !f.alone {
		return err
	}
	err := l.awaitIdle()
	if !l.channel.IsClosed() {
		l.accepted.add(to, size)
	}
	return err
}

// publish sends the message of f on an open channel, when it is its turn.
func (l *link) publish(f *flight) (err error) {
	m := f.m
	at := name{m.Topic, m.Ref.ID}
	l.mu.Lock()
	taken := l.flying[at] != nil
	l.mu.Unlock()
	if f.alone || taken || l.channel.IsClosed() {
		if err := l.awaitIdle(); err != nil {
			return err
		}
		if err := l.reconnect(); err != nil {
			return err
		}
	}
	l.mu.Lock()
	f.channel, l.flying[at] = l.channel, f
	l.mu.Unlock()
	f.confirm, err = l.channel.PublishWithDeferredConfirm(m.Data.exchange, m.Topic, true, false, l.layout.publishing(m))
	if err != nil && !l.channel.IsClosed() {
		return broker.NewError(sink.Retry, "", broker.Disconnected(l.channel.conn.explain(err)))
	}
	l.flights <- f
	return nil
}

// reconnect replaces a channel that the server has closed because of a message.
func (l *link) reconnect() error {
	if !l.channel.IsClosed() {
		return nil
	}
	<-l.channel.ended
	if err := l.sink.Failed(); err != nil {
		return err
	}
	c, err := openChannel(l.ctx, l.layout.config)
	if err == nil {
		l.use(c)
	}
	return err
}

// awaitIdle returns when all messages are answered, and the sink's failure if it has one by then.
func (l *link) awaitIdle() error {
	for {
		l.mu.Lock()
		flying := len(l.flying)
		l.mu.Unlock()
		if flying == 0 {
			return l.sink.Failed()
		}
		select {
		case <-l.idle:
		case <-l.ctx.Done():
			return l.sink.Failed()
		}
	}
}

// collect passes the answers to the sink.
func (l *link) collect() {
	for {
		var f *flight
		select {
		case f = <-l.flights:
		case <-l.ctx.Done():
			return
		}
		if f.confirm != nil {
			select {
			case <-f.confirm.Done():
			case <-f.channel.ended:
			}
		}
		l.land(f)
	}
}

// land handles a flight whose confirm has come, or never will. The server sends a return before the confirm, and the client reads both in one
// goroutine.
func (l *link) land(f *flight) {
	at := name{f.m.Topic, f.m.Ref.ID} // f.m is reused once it is answered
	acked := f.confirm != nil && f.confirm.Acked()
	l.mu.Lock()
	known := true
	for len(f.channel.returns) > 0 {
		r := <-f.channel.returns
		if returned := l.flying[name{r.RoutingKey, r.MessageId}]; returned != nil {
			returned.returned = true
		} else {
			known = false
		}
	}
	l.mu.Unlock()
	if !known {
		l.sink.Abort(broker.NewError(sink.Retry, "", errors.New("RabbitMQ has returned a message with a routing key or an ID that was not sent")))
	}
	l.answer(f, acked)
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.flying, at)
	if len(l.flying) == 0 {
		wait.Wake(l.idle)
	}
}

// Close implements window.Link.
func (l *link) Close() { l.cancel() }

const whyDelayed = "it has the header x-delay, and no queue has taken it: walferry does not support delays by an x-delayed-message exchange, " +
	"which may still deliver it once"

// answer tells the sink what has become of a flight.
func (l *link) answer(f *flight, acked bool) {
	m := f.m
	m.Data.suspect = false
	switch to := addressOf(m); {
	case acked && !f.returned:
		l.backoffs.release(backoffOf(m))
		l.sink.Ack(m, -1)
	case !acked && f.channel.IsClosed():
		l.unanswered(f)
	case !acked:
		m.Data.sharesBackoff = m.Data.sharesBackoff || l.backoffs.crowded(to)
		why := nacked(to.exchange, to.key)
		l.backoffs.apply(backoffOf(m), why, maxNackPause)
		l.sink.Again(m, recheck, why)
	case isDelayed(m): // the bridge repeats no event of this kind by itself
		l.sink.refuse(m, &route.PoisonError{EventRef: m.Ref, Kind: route.Format, Reason: whyDelayed})
	case l.sink.refusesUnroutable(m):
		l.sink.refuse(m, &route.PoisonError{EventRef: m.Ref, Kind: route.Unroutable, Reason: unbound(to.exchange, to.key)})
	default:
		m.Data.sharesBackoff = false
		why := unbound(to.exchange, to.key)
		l.backoffs.apply(to, why, maxReturnPause)
		l.sink.Again(m, recheck, why)
	}
}

// unanswered handles a flight whose channel has closed.
func (l *link) unanswered(f *flight) {
	<-f.channel.ended
	switch m := f.m; {
	case !refusesMessage(f.channel.cause): // channel.watch has failed the sink
	case f.alone && f.confirm != nil:
		err := l.blame(m, f.channel)
		if class, _, _ := broker.Classify(err); class == sink.Poison {
			l.sink.refuse(m, &sink.PublishError{EventRef: m.Ref, Err: err})
		} else {
			l.sink.Fail(m, err)
		}
	default:
		m.Data.suspect = true
		l.sink.Again(m, 0, "")
	}
}

// blame returns the error of the message that has closed c. A missing or forbidden name is poison only if the row has chosen it, because a
// mistake in the configuration must not turn all events into dead letters.
func (l *link) blame(m *message, c *channel) error {
	err := c.conn.blame(m.Data.exchange, c.cause)
	class, hint, _ := broker.Classify(err)
	exchange, key := l.layout.chosenByRow(m)
	switch {
	case class != sink.Fatal:
	case l.layout.prefix != "" && code(c.cause) == amqp.NotFound:
		return broker.NewError(class, "a replay has exchanges of its own: create this one, and bind the queues that want the replay", err)
	case !exchange && !(key && strings.Contains(c.cause.Reason, "access to topic")):
		return broker.NewError(class, hint+"; on_poison does not apply, because the configuration has chosen that name", err)
	case l.sink.divertsRefused:
		return broker.NewError(sink.Poison, hint, err)
	}
	return err
}
