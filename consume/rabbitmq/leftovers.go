package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/consume/internal/engine"
	"github.com/walferry/walferry/consume/subscribe"
)

// These limit the messages that wait for an instance with their topic, so that they cannot fill the server's disk. The binding
// of a removed topic stays, because a removal looks like a crash, and because walferry stops at an event that no queue takes.
const (
	leftoverTime  = 7 * 24 * time.Hour
	leftoverBytes = 1 << 30
)

// declareBatch is the most queues that are declared together, each on its own channel.
const declareBatch = 16

// topicQueue keeps the leftovers of one of Config.Topics: messages that arrived while no instance had that topic.
// Each instance with the topic subscribes to it, so its number of consumers says whether one runs.
func topicQueue(group, topic string) string { return shorten(group + ".topics." + topic) }

// declareTopicQueues returns the topics that have a queue. The group also works without these queues and without its list.
func (c *consumer) declareTopicQueues(ctx context.Context, conn *amqp.Connection) (tracked []string, _ error) {
	if len(c.boundTopics()) == 0 {
		return nil, nil
	}
	err := declareQueue(conn, listQueue(c.cfg.Group), nil)
	if isRefused(err) {
		c.warnUntracked(ctx, err)
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	arguments := amqp.Table{
		"x-single-active-consumer": true,
		"x-consumer-timeout":       ackTimeout.Milliseconds(),
		"x-message-ttl":            leftoverTime.Milliseconds(),
		"x-max-length-bytes":       int64(leftoverBytes),
	}
	for topics := range slices.Chunk(c.boundTopics(), declareBatch) {
		results := make([]error, len(topics))
		var declaring sync.WaitGroup
		for i, topic := range topics {
			declaring.Go(func() { results[i] = declareQueue(conn, topicQueue(c.cfg.Group, topic), arguments) })
		}
		declaring.Wait()
		for i, err := range results {
			switch {
			case err == nil:
				tracked = append(tracked, topics[i])
			case isRefused(err):
				c.warnUntracked(ctx, err)
			default:
				return nil, err
			}
		}
	}
	return tracked, nil
}

// setAside moves records to the queue of a topic. Each keeps its topic in the way of a replayed dead letter.
func (a *assignment) setAside(ctx context.Context, records []heldRecord, d demand) error {
	copies := make([]amqp.Publishing, len(records))
	for i, r := range records {
		copies[i] = copyOf(&r.delivery)
		copies[i].Headers[subscribe.HeaderTopic] = r.message.Topic
	}
	log, topic := a.engine.Log, records[0].message.Topic
	err := a.publisher.publish(ctx, d.queue, copies...)
	switch _, full := errors.AsType[fullError](err); {
	case full && d.abandoned: // a policy makes the queue refuse, instead of dropping its oldest
		log.State(ctx, slog.LevelError, "consume: no instance has the topic of some events, and their queue is full, so they are dropped",
			"topic", topic, "queue", d.queue)
	case err != nil:
		return fmt.Errorf("no running instance has the topic %s, and its events cannot move to queue %s: %w", topic, d.queue, err)
	default:
		log.State(ctx, slog.LevelWarn, "consume: no instance has the topic of some events, so up to 1 GiB of them are kept for 7 days; "+
			"add it to Config.Topics to get them, or delete its binding if it was removed for good", "topic", topic, "queue", d.queue)
	}
	for _, r := range records {
		a.Finish(r.record)
	}
	return nil
}

// offerTopics subscribes to the queue of each topic, and returns its leftovers to the group until the connection ends.
func (c *consumer) offerTopics(ctx context.Context, conn *amqp.Connection, running *sync.WaitGroup) error {
	if len(c.tracked) == 0 {
		return nil
	}
	channel, err := conn.Channel()
	if err != nil {
		return err
	}
	if err := channel.Qos(sendBatch, 0, false); err != nil {
		return err
	}
	for i, topic := range c.tracked {
		noWait := i < len(c.tracked)-1 // the answer to the last request follows all others
		leftovers, err := channel.Consume(topicQueue(c.cfg.Group, topic), "", false, false, false, noWait, nil)
		if err != nil {
			return fatalIfRefused(fmt.Errorf("subscribe to the queues of the topics: %w", err))
		}
		running.Go(func() {
			for d := range leftovers {
				c.restore(ctx, withWaiting(d, leftovers))
			}
			hangUp(conn) // if the queue was deleted, the next connection declares it
		})
	}
	return nil
}

// reclaim returns the leftovers that this instance asks for, but which are in the queues of other topics.
// It looks twice, because the active instance may be setting some aside while this one starts.
func (c *consumer) reclaim(ctx context.Context, conn *amqp.Connection) {
	if len(c.boundTopics()) == 0 {
		return
	}
	for looks := 0; looks < 2 && ctx.Err() == nil; {
		listed, err := c.readTopics(ctx, conn, true)
		for _, other := range listed {
			overlaps := slices.ContainsFunc(c.cfg.Topics, func(topic string) bool { return mayOverlap(topic, other) })
			if overlaps && !slices.Contains(c.cfg.Topics, other) {
				err = errors.Join(err, c.reclaimFrom(ctx, conn, other))
			}
		}
		if err == nil || isRefused(err) {
			looks++
		}
		engine.Wait(ctx, holdTime)
	}
}

// reclaimFrom reads the queue of another topic. What this instance does not ask for returns there when the channel closes.
func (c *consumer) reclaimFrom(ctx context.Context, conn *amqp.Connection, other string) error {
	name := topicQueue(c.cfg.Group, other)
	queue, err := inspect(conn, name)
	if isMissing(err) {
		return nil
	}
	if err != nil || queue.Messages == 0 {
		return err
	}
	prefetch := sendBatch
	if hasWildcard(other) { // it may have to read past other topics
		prefetch = math.MaxUint16
	}
	return withChannel(conn, func(channel *amqp.Channel) error {
		if err := channel.Qos(prefetch, 0, false); err != nil {
			return err
		}
		leftovers, err := channel.Consume(name, "", false, false, false, false, nil)
		if err != nil {
			return err
		}
		isForeign := func(r *record) bool { return !matchesAny(c.cfg.Topics, r.message.Topic) }
		for unread := queue.Messages; unread > 0; {
			select {
			case d, ok := <-leftovers:
				if !ok {
					return amqp.ErrClosed
				}
				batch := withWaiting(d, leftovers)
				unread -= len(batch)
				c.restore(ctx, slices.DeleteFunc(batch, isForeign))
			case <-time.After(requestTimeout): // another instance has taken the rest, or the prefetch count is used up
				return nil
			}
		}
		_, err = channel.Consume(name, "flush", false, false, false, false, nil) // see [assignment.end]
		return errors.Join(err, channel.Cancel("flush", false))
	})
}

// withWaiting returns a delivery, and those that follow it without a pause, up to sendBatch.
func withWaiting(first amqp.Delivery, more <-chan amqp.Delivery) []*record {
	batch := []*record{newRecord(first)}
	for len(batch) < sendBatch {
		select {
		case d, ok := <-more:
			if !ok {
				return batch
			}
			batch = append(batch, newRecord(d))
		case <-time.After(time.Millisecond):
			return batch
		}
	}
	return batch
}

// restore moves leftovers to the queue of the group. It tries until ctx ends.
// A full queue may refuse a message and take the next, so only one of each key is under way.
func (c *consumer) restore(ctx context.Context, leftovers []*record) {
	for len(leftovers) > 0 && ctx.Err() == nil {
		batch := firstOfEachKey(leftovers)
		copies := make([]amqp.Publishing, len(batch))
		for i, r := range batch {
			copies[i] = copyOf(&r.delivery)
		}
		err := c.publisher.publish(ctx, c.cfg.Group, copies...)
		refusal, full := errors.AsType[fullError](err)
		for i, r := range batch {
			if err == nil || full && refusal.stored[i] {
				_ = r.delivery.Ack(false) // an error also ends the deliveries
				leftovers = slices.DeleteFunc(leftovers, func(other *record) bool { return other == r })
			}
		}
		if err != nil && ctx.Err() == nil {
			c.engine.Log.State(ctx, slog.LevelWarn, "consume: events that were kept for a topic cannot return to the group", "error", err)
			engine.Wait(ctx, retryInterval)
		}
	}
}

func firstOfEachKey(records []*record) (first []*record) {
	seen := map[string]bool{}
	for _, r := range records {
		if key := r.message.Key; key == nil || !seen[string(key)] {
			seen[string(key)] = true
			first = append(first, r)
		}
	}
	return first
}
