package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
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

// topicQueue keeps the leftovers of one of Config.Topics: messages that arrived while no instance had that topic.
// Each instance with the topic subscribes to it, so its number of consumers says whether one runs.
func topicQueue(group, topic string) string { return shorten(group + ".topics." + topic) }

func declareTopicQueue(conn *amqp.Connection, group, topic string) error {
	return declareQueue(conn, topicQueue(group, topic), amqp.Table{
		"x-single-active-consumer": true,
		"x-consumer-timeout":       ackTimeout.Milliseconds(),
		"x-message-ttl":            leftoverTime.Milliseconds(),
		"x-max-length-bytes":       int64(leftoverBytes),
	})
}

// setAside moves records to the queues of topics. Each keeps its topic in the way of a replayed dead letter.
func (a *assignment) setAside(ctx context.Context, records []heldRecord, d demand) error {
	copies := make([]amqp.Publishing, len(records))
	for i, r := range records {
		copies[i] = copyOf(&r.delivery)
		copies[i].Headers[subscribe.HeaderTopic] = r.message.Topic
	}
	log, topic := a.engine.Log, records[0].message.Topic
	for _, queue := range d.queues {
		err := a.publisher.publish(ctx, queue, copies...)
		switch {
		case errors.Is(err, errFull) && d.abandoned: // a policy makes the queue refuse, instead of dropping its oldest
			log.State(ctx, slog.LevelError, "consume: no instance has the topic of some events, and their queue is full, so they are dropped",
				"topic", topic, "queue", queue)
		case err != nil:
			return err
		default:
			log.State(ctx, slog.LevelWarn, "consume: no instance has the topic of some events, so up to 1 GiB of them are kept for 7 days; "+
				"if the topic was removed for good, delete its binding", "topic", topic, "queue", queue)
		}
	}
	for _, r := range records {
		a.Finish(r.record)
	}
	return nil
}

// offerTopics subscribes to the queue of each topic, and returns its leftovers to the group until the connection ends.
func (c *consumer) offerTopics(ctx context.Context, conn *amqp.Connection, running *sync.WaitGroup) error {
	channel, err := conn.Channel()
	if err != nil {
		return err
	}
	if err := channel.Qos(sendBatch, 0, false); err != nil {
		return err
	}
	for _, topic := range c.boundTopics() {
		queue := topicQueue(c.cfg.Group, topic)
		leftovers, err := channel.Consume(queue, "", false, false, false, false, nil)
		if err != nil {
			return fatalIfRefused(fmt.Errorf("subscribe to queue %s: %w", queue, err))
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

// withWaiting returns a delivery, and those that follow it without a pause.
func withWaiting(first amqp.Delivery, more <-chan amqp.Delivery) []amqp.Delivery {
	batch := []amqp.Delivery{first}
	for {
		select {
		case d, ok := <-more:
			if !ok {
				return batch
			}
			batch = append(batch, d)
		case <-time.After(time.Millisecond):
			return batch
		}
	}
}

// restore moves leftovers to the queue of the group. It tries until ctx ends.
func (c *consumer) restore(ctx context.Context, leftovers []amqp.Delivery) {
	copies := make([]amqp.Publishing, len(leftovers))
	for i := range leftovers {
		copies[i] = copyOf(&leftovers[i])
	}
	for ctx.Err() == nil {
		err := c.publisher.publish(ctx, c.cfg.Group, copies...)
		if err == nil {
			for _, d := range leftovers {
				_ = d.Ack(false) // an error also ends the connection
			}
			return
		}
		if ctx.Err() == nil {
			c.engine.Log.State(ctx, slog.LevelWarn, "consume: events that were kept for a topic cannot return to the group", "error", err)
		}
		engine.Wait(ctx, retryInterval)
	}
}
