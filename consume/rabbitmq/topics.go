package rabbitmq

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"
)

// topicList is a message of the queue GROUP.topics, as JSON. Together they have each topic that an instance has ever bound,
// because AMQP cannot list bindings. It is no part of the state, which earlier releases replace without unknown fields.
type topicList struct {
	Topics []string `json:"topics"`
}

var errListInUse = errors.New("another instance holds the group's list of topics")

func listQueue(group string) string { return shorten(group + ".topics") }

// shorten replaces the end of a queue's name with a hash, if the name is too long.
func shorten(name string) string {
	if len(name) <= longestName {
		return name
	}
	sum := sha256.Sum256([]byte(name))
	suffix := fmt.Sprintf(".%x", sum[:8])
	return strings.ToValidUTF8(name[:longestName-len(suffix)], "") + suffix
}

// recordTopics adds the topics of this instance to the group's list. It publishes nothing if the list has them.
func (c *consumer) recordTopics(ctx context.Context, conn *amqp.Connection) error {
	if c.recorded.Load() || len(c.tracked) == 0 {
		return nil
	}
	listed, unread := c.readTopics(ctx, conn, false)
	if isRefused(unread) {
		c.warnUntracked(ctx, unread)
		c.tracked = nil
		return nil
	}
	mayBeNew := func(topic string) bool { return !slices.Contains(listed, topic) }
	if slices.ContainsFunc(c.tracked, mayBeNew) {
		// A single message is stored as soon as an alarm ends, while a replacement would need further requests.
		queue := listQueue(c.cfg.Group)
		body, err := json.Marshal(topicList{c.tracked})
		if err == nil {
			err = c.publisher.publish(ctx, queue, amqp.Publishing{ContentType: "application/json", Body: body})
		}
		switch {
		case isRefused(err):
			c.warnUntracked(ctx, err)
		case err != nil:
			return fmt.Errorf("record the topics in queue %s: %w", queue, err)
		case len(listed) > 0 || unread != nil:
			c.compactTopics(ctx)
		}
	}
	c.recorded.Store(true)
	return nil
}

func (c *consumer) warnUntracked(ctx context.Context, refusal error) {
	c.warned.Do(func() {
		c.engine.Log.Event(ctx, slog.LevelWarn, "consume: RabbitMQ refuses a queue for the group's topics, "+
			"so an instance that lacks a topic may get its events; allow the queue before you change Config.Topics", "error", refusal)
	})
}

// readTopics returns the group's whole list, or an error. If one is expected, it waits for it.
func (c *consumer) readTopics(ctx context.Context, conn *amqp.Connection, expected bool) ([]string, error) {
	topics, err := c.readTopicsOnce(ctx, conn, expected)
	if errors.Is(err, errListInUse) {
		return c.readTopicsOnce(ctx, conn, true)
	}
	return topics, err
}

func (c *consumer) readTopicsOnce(ctx context.Context, conn *amqp.Connection, expected bool) (topics []string, _ error) {
	name := listQueue(c.cfg.Group)
	err := withChannel(conn, func(channel *amqp.Channel) error {
		taken, err := takeStates(ctx, channel, name, expected)
		if err != nil {
			return err
		}
		queue, err := inspect(conn, name)
		if err != nil {
			return err
		}
		// A quorum queue counts each message that was taken, and has not returned, as a consumer.
		if queue.Messages+queue.Consumers > len(taken) {
			return errListInUse
		}
		topics, err = mergeTopics(taken)
		return err
	})
	if isMissing(err) {
		return nil, nil
	}
	return topics, err
}

// compactTopics replaces the messages of the group's list with one. If that fails, the list is still complete.
func (c *consumer) compactTopics(ctx context.Context) {
	merge := func(taken []amqp.Delivery) ([]byte, error) {
		topics, err := mergeTopics(taken)
		if err != nil {
			return nil, err
		}
		return json.Marshal(topicList{topics})
	}
	_ = c.publisher.do(ctx, func(ctx context.Context, out *outlet) error {
		return replaceMessage(ctx, out.conn, listQueue(c.cfg.Group), true, merge)
	})
}

func mergeTopics(lists []amqp.Delivery) (topics []string, _ error) {
	for _, d := range lists {
		var list topicList
		if err := json.Unmarshal(d.Body, &list); err != nil {
			return nil, fmt.Errorf("read queue %s: %w", d.RoutingKey, err)
		}
		topics = append(topics, list.Topics...)
	}
	slices.Sort(topics)
	return slices.Compact(topics), nil
}

func hasWildcard(topic string) bool {
	return slices.ContainsFunc(words(topic), func(word string) bool { return word == "*" || word == "#" })
}

// mayOverlap reports whether a routing key may match two binding keys.
func mayOverlap(a, b string) bool {
	return matches(a, b) || matches(b, a) || hasWildcard(a) && hasWildcard(b)
}

func matchesAny(bindings []string, routingKey string) bool {
	return slices.ContainsFunc(bindings, func(binding string) bool { return matches(binding, routingKey) })
}

// matches reports whether a topic exchange passes a routing key through a binding key.
func matches(binding, routingKey string) bool {
	return binding == routingKey || matchWords(words(binding), words(routingKey))
}

func words(key string) []string {
	if key == "" {
		return nil
	}
	return strings.Split(key, ".")
}

func matchWords(pattern, key []string) bool {
	// matched[n] says that the pattern so far matches the first n words of the key.
	matched := make([]bool, len(key)+1)
	matched[0] = true
	for _, word := range pattern {
		if word == "#" {
			for n := range key {
				matched[n+1] = matched[n+1] || matched[n]
			}
			continue
		}
		for n := range slices.Backward(key) {
			matched[n+1] = matched[n] && (word == "*" || word == key[n])
		}
		matched[0] = false
	}
	return matched[len(key)]
}
