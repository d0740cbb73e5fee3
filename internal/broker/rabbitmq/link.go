package rabbitmq

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/broker/window"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/route"
	"github.com/walferry/walferry/sink"
)

// maxTopics bounds what a link remembers about topics, whose names may come from the events.
const maxTopics = 1024

// link implements window.Link on one channel.
//
// A message that may close the channel is sent alone: the first one for each exchange and routing key, and each that is larger than all
// before it. So the error is known to be its own, and the messages before it are not sent again with each attempt.
type link struct {
	*connection
	layout  layout
	channel *amqp.Channel
	sink    *window.Sink[properties]
	brakes  brakes
	trial   bool // of the event that is being published

	closed  chan *amqp.Error // why the channel has closed
	returns chan amqp.Return // has room for all messages that are sent
	flights chan *flight     // in the order of sending
	idle    chan struct{}    // a hint that flying is empty
	closing chan struct{}
	workers sync.WaitGroup

	// What the server has accepted. Only Send uses these.
	exchanges, topics map[string]bool
	largest           int

	mu     sync.Mutex
	flying map[name]*flight
}

// name is what a return tells of its message. No two messages with one name are on their way together.
type name struct{ topic, id string }

// flight is a message that waits for its confirm.
type flight struct {
	m               *message
	confirm         *amqp.DeferredConfirmation
	alone, returned bool
}

func newLink(ctx context.Context, c *connection, cfg config.RabbitMQ, routes route.Config) (*link, error) {
	l := &link{
		connection: c, layout: layout{config: cfg, sources: routes.Sources, frame: c.Config.FrameSize, table: amqp.Table{}},
		flights: make(chan *flight, maxSent), idle: make(chan struct{}, 1), closing: make(chan struct{}),
		exchanges: map[string]bool{}, topics: map[string]bool{}, flying: map[name]*flight{},
	}
	err := c.call(ctx, func() (err error) {
		if l.channel, err = c.Channel(); err != nil {
			return err
		}
		return l.channel.Confirm(false)
	})
	if err != nil {
		return nil, c.explain(err)
	}
	l.closed, l.returns = l.channel.NotifyClose(make(chan *amqp.Error, 1)), l.channel.NotifyReturn(make(chan amqp.Return, maxSent))
	return l, nil
}

// start makes the link answer to s.
func (l *link) start(s *window.Sink[properties]) {
	l.sink = s
	blocked, ended := l.NotifyBlocked(make(chan amqp.Blocking, 1)), l.NotifyClose(make(chan *amqp.Error, 1))
	l.workers.Go(func() { l.watch(blocked, ended) })
	l.workers.Go(l.collect)
}

// watch follows the state of the connection until it ends.
func (l *link) watch(blocked <-chan amqp.Blocking, ended <-chan *amqp.Error) {
	for {
		select {
		case b, open := <-blocked:
			switch {
			case !open:
				blocked = nil
			case b.Active:
				l.sink.Block(alarmed(b.Reason))
			default:
				l.sink.Block("")
			}
		case e := <-ended:
			l.sink.Abort(l.explain(cmp.Or(e, amqp.ErrClosed)))
			_ = l.socket.Close()
			return
		case <-l.closing:
			return
		}
	}
}

// Prepare implements window.Link.
func (l *link) Prepare(_ context.Context, m *message, ev *decode.Event) error {
	m.Data.trial = l.trial
	return l.layout.prepare(m, ev)
}

// Send implements window.Link.
func (l *link) Send(m *message) error {
	if why, held := l.brakes.hold(m.Topic); held {
		l.sink.Again(m, recheck, why)
		return nil
	}
	at, f := name{m.Topic, m.Ref.ID}, &flight{m: m, alone: l.isNews(m)}
	for alone := f.alone; !l.takeOff(at, f, alone); alone = true {
		if err := l.awaitIdle(); err != nil {
			return err
		}
	}
	var err error
	if f.confirm, err = l.channel.PublishWithDeferredConfirm(m.Data.exchange, m.Topic, true, false, l.layout.publishing(m)); err != nil {
		return broker.NewError(sink.Retry, "", broker.Disconnected(l.explain(err)))
	}
	if l.flights <- f; f.alone {
		return l.awaitIdle()
	}
	return nil
}

// isNews reports whether the server may close the channel for m, although it has accepted all earlier messages.
func (l *link) isNews(m *message) (news bool) {
	if len(m.Value) > l.largest {
		l.largest, news = len(m.Value), true
	}
	if !l.exchanges[m.Data.exchange] {
		l.exchanges[m.Data.exchange], news = true, true
	}
	if len(l.topics) < maxTopics && !l.topics[m.Topic] {
		l.topics[m.Topic], news = true, true
	}
	return news
}

// takeOff notes that f is on its way, unless another flight has its name, or it must be alone and is not.
func (l *link) takeOff(at name, f *flight, alone bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.flying[at] != nil || alone && len(l.flying) > 0 {
		return false
	}
	l.flying[at] = f
	return true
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
		case <-l.closing:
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
		case <-l.closing:
			return
		}
		select {
		case <-f.confirm.Done():
		case <-l.closing:
			return
		}
		l.land(f)
	}
}

// land handles a flight whose confirm has come. The server sends a return before the confirm, and the client reads both in one goroutine.
func (l *link) land(f *flight) {
	at := name{f.m.Topic, f.m.Ref.ID} // f.m is reused once it is answered
	l.mu.Lock()
	known := true
	for len(l.returns) > 0 {
		r := <-l.returns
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
	l.answer(f)
	l.mu.Lock()
	defer l.mu.Unlock()
	if delete(l.flying, at); len(l.flying) == 0 {
		select {
		case l.idle <- struct{}{}:
		default:
		}
	}
}

func (l *link) answer(f *flight) {
	m, acked := f.m, f.confirm.Acked()
	switch exchange := m.Data.exchange; {
	case acked && !f.returned:
		l.brakes.release(m.Topic)
		l.sink.Ack(m, -1)
	case !acked && l.channel.IsClosed():
		cause := cmp.Or(<-l.closed, amqp.ErrClosed)
		if blame := l.blame(exchange, cause); blame != nil && f.alone {
			l.sink.Fail(m, blame)
		}
		l.sink.Abort(l.explain(cause))
	case !acked:
		l.refused(m, nacked(exchange, m.Topic), maxNackPause)
	case m.Data.trial:
		l.sink.Drop(m, &route.PoisonError{EventRef: m.Ref, Kind: route.Unroutable, Reason: unbound(exchange, m.Topic)})
	case l.layout.config.OnUnroutable == config.DeadLetter: // the next sink tries the topic again
		l.sink.Fail(m, broker.NewError(sink.Retry, "", errors.New(unbound(exchange, m.Topic))))
	default:
		l.refused(m, unbound(exchange, m.Topic), maxReturnPause)
	}
}

// refused has m sent again, once its topic may be tried.
func (l *link) refused(m *message, why string, maxPause time.Duration) {
	l.brakes.apply(m.Topic, why, maxPause)
	l.sink.Again(m, recheck, why)
}

// Close implements window.Link.
func (l *link) Close() {
	close(l.closing)
	l.close()
	l.workers.Wait()
}
