package rabbitmq

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/consume/internal/engine"
)

// While one instance reads or replaces the state, the others find its queue empty. They look again, up to stateLooks times.
const (
	stateInterval = 20 * time.Millisecond
	stateLooks    = 50
)

// state is the one message of a group's state queue, as JSON. Later versions may add fields.
type state struct {
	// Prefetch is the most messages that an instance may have left unacknowledged. RabbitMQ puts such messages behind those that were
	// returned earlier, so the order is kept only if the next instance takes all of them at once.
	Prefetch int `json:"prefetch,omitempty"`

	// An orderly end removes these.
	Owner string `json:"owner,omitempty"`
	Note  string `json:"note,omitempty"` // of the engine
}

func stateQueue(group string) string { return group + ".state" }

// declareStateQueue must keep its arguments, or release 0.4.0 could not use the same queue. Nothing here relies on the length limit,
// because a policy decides what happens at that limit, even against the argument x-overflow.
func declareStateQueue(conn *amqp.Connection, group string) error {
	return declareQueue(conn, stateQueue(group), amqp.Table{"x-max-length": 1})
}

// takeStates gets all messages of the queue of the state or of the topics, without acknowledging them. The newest is the last.
// If one is expected, it waits for it.
func takeStates(ctx context.Context, channel *amqp.Channel, queue string, expected bool) (taken []amqp.Delivery, _ error) {
	for looks := 1; ; looks++ {
		d, ok, err := channel.Get(queue, false)
		heldElsewhere := expected && len(taken) == 0 && looks < stateLooks
		switch {
		case err != nil:
			return nil, fmt.Errorf("read queue %s: %w", queue, err)
		case ok && json.Unmarshal(d.Body, new(state)) != nil:
			return nil, fatalError{fmt.Errorf("queue %s has a message that no consumer has written; use another Config.Group", queue)}
		case ok:
			taken = append(taken, d)
		case heldElsewhere && ctx.Err() == nil:
			engine.Wait(ctx, stateInterval)
		default:
			return taken, nil
		}
	}
}

// readState replaces s, unless the queue is empty. The message returns when the channel is closed.
func readState(ctx context.Context, conn *amqp.Connection, group string, s *state, expected bool) error {
	return withChannel(conn, func(channel *amqp.Channel) error {
		taken, err := takeStates(ctx, channel, stateQueue(group), expected)
		if len(taken) == 0 {
			return err
		}
		*s = state{}
		return json.Unmarshal(taken[len(taken)-1].Body, s)
	})
}

func replaceState(ctx context.Context, conn *amqp.Connection, group string, s state, expected bool) error {
	next := func([]amqp.Delivery) ([]byte, error) { return json.Marshal(s) }
	err := replaceMessage(ctx, conn, stateQueue(group), expected, next)
	if !isMissing(err) {
		return err
	}
	// The queue has no subscriber, so it is deleted under a policy with expires.
	if err := declareStateQueue(conn, group); err != nil {
		return err
	}
	return replaceMessage(ctx, conn, stateQueue(group), false, next)
}

// replaceMessage acknowledges the stored message and publishes the next one, so that the queue never overflows. RabbitMQ does both at the
// commit of a transaction, so no crash of this process comes between them.
func replaceMessage(ctx context.Context, conn *amqp.Connection, queue string, expected bool, next func([]amqp.Delivery) ([]byte, error)) error {
	return withChannel(conn, func(channel *amqp.Channel) error {
		if err := channel.Tx(); err != nil {
			return err
		}
		// An alarm blocks the connection at its first message. That must happen before it holds the state, which other instances need.
		// No queue has the empty name, so RabbitMQ drops this message.
		if err := commit(ctx, channel, "", amqp.Publishing{}); err != nil {
			return err
		}
		taken, err := takeStates(ctx, channel, queue, expected)
		if err != nil {
			return err
		}
		body, err := next(taken)
		if err != nil {
			return err
		}
		for _, d := range taken {
			if err := d.Ack(false); err != nil {
				return err
			}
		}
		return commit(ctx, channel, queue, amqp.Publishing{ContentType: "application/json", DeliveryMode: amqp.Persistent, Body: body})
	})
}

// commit publishes a message, and ends the channel's transaction. It returns nil when the queue has stored the message.
func commit(ctx context.Context, channel *amqp.Channel, queue string, message amqp.Publishing) error {
	if err := channel.PublishWithContext(ctx, "", queue, false, false, message); err != nil {
		return err
	}
	return channel.TxCommit()
}
