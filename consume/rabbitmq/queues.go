package rabbitmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// ackTimeout replaces the server's consumer_timeout of 30 minutes, because a key may wait for its next attempt for much longer.
const ackTimeout = 30 * 24 * time.Hour

const defaultExchange = "amq.default"

var columnPlaceholder = regexp.MustCompile(`\{.+\}`)

// declare creates what is missing. The state queue comes last, so it proves that the group's queue has existed.
func (c *consumer) declare(conn *amqp.Connection) error {
	queue, dead := c.cfg.Group, c.cfg.DeadLetters
	known, err := exists(conn, stateQueue(queue))
	if err != nil {
		return err
	}
	found, err := exists(conn, queue)
	if err != nil {
		return err
	}
	if known && !found {
		return fatalError{fmt.Errorf("the queue was deleted, with any events that the group had not handled; "+
			"to continue with a new one, delete the queue %s too", stateQueue(queue))}
	}
	if dead != "" {
		if found, err = exists(conn, dead); err == nil && !found {
			err = declareQueue(conn, dead, nil)
		}
		if err != nil {
			return err
		}
	}
	arguments := amqp.Table{"x-consumer-timeout": ackTimeout.Milliseconds()}
	maps.Copy(arguments, c.opts.QueueArguments)
	arguments["x-single-active-consumer"] = true
	if err := declareQueue(conn, queue, arguments); err != nil {
		return err
	}
	return declareStateQueue(conn, queue)
}

// isQueueOf reports whether a group needs a name for a queue of its own.
func isQueueOf(group, name string) bool {
	own := []string{group, stateQueue(group), listQueue(group)}
	return slices.Contains(own, name) || strings.HasPrefix(name, topicQueue(group, ""))
}

// checkExchange returns an error if the topics could never be bound.
func checkExchange(exchange, group string, topics []string) error {
	switch {
	case exchange == defaultExchange && !slices.Equal(topics, []string{group}):
		return errors.New("consume: the default exchange delivers by the name of the queue, so Config.Topics must have only Config.Group")
	case strings.Contains(exchange, "{topic}") && slices.ContainsFunc(topics, hasWildcard):
		return errors.New("consume: Options.Exchange has {topic}, so list each of Config.Topics without wildcards")
	case columnPlaceholder.MatchString(strings.ReplaceAll(exchange, "{topic}", "")):
		return fmt.Errorf("consume: Options.Exchange %q has a placeholder that only walferry can fill; name the exchange of this group's events", exchange)
	}
	return nil
}

// boundTopics returns the topics that need a binding.
func (c *consumer) boundTopics() []string {
	if c.opts.Exchange == defaultExchange { // it has a binding for each queue, and allows no other
		return nil
	}
	return c.cfg.Topics
}

// bind binds the topics and records them. Another instance takes a binding for one that was made by hand, unless it finds
// the topic. It finds a name by its queue, but a wildcard only in the list, so wildcards wait for the record.
func (c *consumer) bind(ctx context.Context, conn *amqp.Connection) error {
	var names, wildcards []string
	for _, topic := range c.boundTopics() {
		if hasWildcard(topic) {
			wildcards = append(wildcards, topic)
		} else {
			names = append(names, topic)
		}
	}
	if err := c.bindTopics(conn, names); err != nil {
		return err
	}
	unrecorded := c.recordTopics(ctx, conn)
	if unrecorded != nil && !mayBeAlarm(unrecorded) {
		return unrecorded
	}
	// During an alarm the record waits in the server, as new events do.
	return cmp.Or(c.bindTopics(conn, wildcards), unrecorded)
}

func mayBeAlarm(err error) bool { return errors.Is(err, context.DeadlineExceeded) }

func (c *consumer) bindTopics(conn *amqp.Connection, topics []string) error {
	if len(topics) == 0 {
		return nil
	}
	return withChannel(conn, func(channel *amqp.Channel) error {
		for _, topic := range topics {
			exchange := strings.ReplaceAll(c.opts.Exchange, "{topic}", topic)
			if err := channel.QueueBind(c.cfg.Group, topic, exchange, false, nil); err != nil {
				return fatalIfRefused(fmt.Errorf("bind %s to exchange %s: %w", topic, exchange, err))
			}
		}
		return nil
	})
}

// keepBound binds the topics again at intervals. Bindings are deleted with their exchange, and AMQP neither reports that nor lists them.
// err is the result of the first attempt.
func (c *consumer) keepBound(ctx context.Context, conn *amqp.Connection, err error) {
	for {
		c.report(err)
		pause := bindInterval
		if err != nil {
			pause = retryInterval
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		err = c.bind(ctx, conn)
	}
}

// declareQueue creates a quorum queue, or checks that the one with that name has the same arguments.
func declareQueue(conn *amqp.Connection, name string, more amqp.Table) error {
	arguments := amqp.Table{}
	// Since version 4, RabbitMQ drops a message after 20 deliveries, and each restart counts for all that are prefetched.
	if !strings.HasPrefix(fmt.Sprint(conn.Properties["version"]), "3.") {
		arguments["x-delivery-limit"] = -1
	}
	maps.Copy(arguments, more)
	arguments["x-queue-type"] = "quorum"
	return withChannel(conn, func(channel *amqp.Channel) error {
		if _, err := channel.QueueDeclare(name, true, false, false, false, arguments); err != nil {
			return fatalIfRefused(fmt.Errorf("declare queue %s: %w", name, err))
		}
		return nil
	})
}

func inspect(conn *amqp.Connection, name string) (queue amqp.Queue, err error) {
	err = withChannel(conn, func(channel *amqp.Channel) error {
		queue, err = channel.QueueDeclarePassive(name, true, false, false, false, nil)
		return err
	})
	return queue, err
}

func exists(conn *amqp.Connection, name string) (bool, error) {
	_, err := inspect(conn, name)
	if isMissing(err) {
		return false, nil
	}
	if err != nil {
		return false, fatalIfRefused(fmt.Errorf("look for queue %s: %w", name, err))
	}
	return true, nil
}

// isMissing reports whether a request has failed because its queue does not exist. A queue whose node is down has the same code, with another text.
func isMissing(err error) bool {
	refusal, ok := errors.AsType[*amqp.Error](err)
	return ok && refusal.Code == amqp.NotFound && strings.HasPrefix(refusal.Reason, "NOT_FOUND - no queue")
}

// isRefused reports whether a request has failed for a missing permission, a limit, or a queue with other arguments.
func isRefused(err error) bool {
	refusal, ok := errors.AsType[*amqp.Error](err)
	return ok && (refusal.Code == amqp.AccessRefused || refusal.Code == amqp.PreconditionFailed)
}

func fatalIfRefused(err error) error {
	if isRefused(err) {
		return fatalError{err}
	}
	return err
}
