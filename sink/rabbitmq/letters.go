package rabbitmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/hint"
)

// A quorum queue counts how often a message has come back to it, and deletes the message above a limit. A policy can set that limit, and
// AMQP does not show it. So messages that have come back maxReturns times are replaced by copies, whose count begins again.
const (
	deliveryCount = "x-delivery-count"
	maxReturns    = 2
)

// maxHeld is the highest prefetch count. A quorum queue keeps the order of messages that come back only if one consumer had all of them.
// So basic.get and a lower prefetch count will not do.
const maxHeld = math.MaxUint16

func headerOf(d *amqp.Delivery, name string) string {
	if raw, ok := d.Headers[name].([]byte); ok {
		return string(raw)
	}
	text, _ := d.Headers[name].(string)
	return text
}

// letters is the queue of consumers' dead letters.
type letters struct {
	*connection
	name     string
	length   int // when it was opened
	channel  *amqp.Channel
	returned chan amqp.Return
	closed   chan *amqp.Error
}

func (q *letters) open(ctx context.Context) error {
	found, err := q.inspect(ctx, q.name)
	switch {
	case code(err) == amqp.NotFound:
		return hint.Errorf(broker.NameThePlace, "queue %q does not exist in virtual host %q", q.name, q.login.VHost)
	case err != nil:
		return q.explain(err)
	case found.Consumers > 0: // their messages would be missed, and the order of others changed
		return hint.Errorf(broker.NameThePlace+", and stop the other client", "another client reads queue %q", q.name)
	}
	if state := q.name + ".state"; isShort(state) {
		if _, err := q.inspect(ctx, state); err == nil {
			return hint.Errorf(broker.NameThePlace, "queue %q has the events of a consumer group", q.name)
		}
	}
	q.length = found.Messages
	return q.explain(q.call(ctx, func() (err error) {
		if q.channel, err = q.Channel(); err != nil {
			return err
		}
		q.returned, q.closed = q.channel.NotifyReturn(make(chan amqp.Return, 1)), q.channel.NotifyClose(make(chan *amqp.Error, 1))
		return errors.Join(q.channel.Confirm(false), q.channel.Qos(maxHeld, 0, false))
	}))
}

// inspect looks at a queue, which needs a permission on it.
func (q *letters) inspect(ctx context.Context, queue string) (found amqp.Queue, err error) {
	err = q.ask(ctx, func(channel *amqp.Channel) (err error) {
		found, err = channel.QueueDeclarePassive(queue, true, false, false, false, nil)
		return err
	})
	return found, err
}

// each visits the messages that the queue had when it was opened, and removes those for which visit returns true. The others are held until
// the end, and then return to the queue. After an error of visit, all further messages are only held.
func (q *letters) each(ctx context.Context, visit func(*amqp.Delivery) (remove bool, err error)) (failed error) {
	if q.length == 0 {
		return nil
	}
	var deliveries <-chan amqp.Delivery
	err := q.call(ctx, func() (err error) {
		deliveries, err = q.channel.Consume(q.name, "", false, false, false, false, nil)
		return err
	})
	if err != nil {
		return q.explain(err)
	}
	var h held
	for left := q.length; left > 0; {
		if h.count == maxHeld {
			failed = cmp.Or(failed, hint.Errorf("replay the groups of those first", "RabbitMQ shows only the first %d messages of queue %q", maxHeld, q.name))
			break
		}
		batch := make([]letter, min(left, maxHeld-h.count))
		left -= len(batch)
		for i := range batch {
			if batch[i].Delivery, err = q.next(ctx, deliveries); err != nil {
				return cmp.Or(failed, err)
			}
		}
		if failed == nil {
			failed = q.visitInOrder(ctx, batch, visit)
		}
		for i := range batch {
			if batch[i].removed {
				continue
			}
			if err := q.hold(ctx, &h, &batch[i].Delivery); err != nil {
				return cmp.Or(failed, err)
			}
		}
	}
	return cmp.Or(failed, q.explain(q.call(ctx, func() error {
		if h.copied {
			return errors.Join(q.channel.Ack(h.last, true), q.channel.Close())
		}
		return q.channel.Close()
	})))
}

type letter struct {
	amqp.Delivery
	replays int
	removed bool
}

// visitInOrder visits the letters of each key in the order of their events, until the first error.
func (q *letters) visitInOrder(ctx context.Context, batch []letter, visit func(*amqp.Delivery) (remove bool, err error)) (err error) {
	sorted := make([]*letter, len(batch))
	for i := range batch {
		batch[i].replays, _ = strconv.Atoi(headerOf(&batch[i].Delivery, broker.LetterReplays))
		sorted[i] = &batch[i]
	}
	slices.SortStableFunc(sorted, func(a, b *letter) int { return cmp.Compare(b.replays, a.replays) })
	for _, l := range sorted {
		l.removed, err = visit(&l.Delivery)
		if l.removed {
			err = q.explain(q.call(ctx, func() error { return l.Ack(false) }))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (q *letters) next(ctx context.Context, deliveries <-chan amqp.Delivery) (amqp.Delivery, error) {
	select {
	case d, ok := <-deliveries:
		if !ok {
			return d, q.explain(amqp.ErrClosed)
		}
		return d, nil
	case <-ctx.Done():
		return amqp.Delivery{}, context.Cause(ctx)
	case <-time.After(callLimit):
		return amqp.Delivery{}, hint.Errorf("run the command again", "queue %q delivers fewer messages than it had", q.name)
	}
}

// held are the messages that stay in the queue.
type held struct {
	count  int
	last   uint64 // its delivery tag
	copied bool   // the queue has got a copy of each
}

func (q *letters) hold(ctx context.Context, h *held, d *amqp.Delivery) error {
	if h.count == 0 { // the oldest message has come back most often
		returns, _ := d.Headers[deliveryCount].(int64)
		h.copied = returns >= maxReturns
	}
	h.count, h.last = h.count+1, d.DeliveryTag
	if !h.copied {
		return nil
	}
	return q.copy(ctx, d, q.name)
}

// copy returns when a queue has stored a copy of the message.
func (q *letters) copy(ctx context.Context, d *amqp.Delivery, queue string) error {
	headers := maps.Clone(d.Headers)
	for _, name := range []string{deliveryCount, "x-acquired-count", "CC", "BCC"} { // the last two would route it to more queues
		delete(headers, name)
	}
	confirmed := false
	err := q.call(ctx, func() error {
		answer, err := q.channel.PublishWithDeferredConfirm("", queue, true, false, amqp.Publishing{
			DeliveryMode: amqp.Persistent, Headers: headers, Body: d.Body, MessageId: d.MessageId, Type: d.Type, Timestamp: d.Timestamp, Priority: d.Priority,
			ContentType: d.ContentType, ContentEncoding: d.ContentEncoding, CorrelationId: d.CorrelationId, ReplyTo: d.ReplyTo, AppId: d.AppId,
		})
		confirmed = err == nil && answer.Wait()
		return err
	})
	returned := len(q.returned) > 0 // a return precedes its confirmation
	if returned {
		<-q.returned
	}
	switch {
	case err != nil:
		return q.explain(err)
	case !confirmed && q.channel.IsClosed():
		return q.explain(amqp.ErrClosed)
	case !confirmed, returned:
		return hint.Errorf("`rabbitmqctl list_queues name state messages` shows it", "queue %q does not take a dead letter: it is full, unavailable or gone", queue)
	}
	return nil
}

// explain prefers the server's reason for closing the channel.
func (q *letters) explain(err error) error {
	if err == nil {
		return nil
	}
	select {
	case e := <-q.closed:
		if e != nil {
			err = e
		}
	default:
	}
	if code(err) == amqp.AccessRefused {
		return hint.Errorf("the user needs the permission read on the queue, and write on amq.default", "queue %q: %v", q.name, reason(err))
	}
	return fmt.Errorf("queue %q of RabbitMQ at %s: %w", q.name, q.login.Addr, reason(err))
}
