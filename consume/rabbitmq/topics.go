package rabbitmq

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"
)

// topicList is the one message of the queue GROUP.topics, as JSON. It has each topic that an instance has ever bound,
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
	if c.recorded.Load() {
		return nil
	}
	existed, err := exists(conn, listQueue(c.cfg.Group))
	if err != nil {
		return err
	}
	listed, err := c.readTopics(ctx, conn)
	if err != nil {
		return err
	}
	isNew := func(topic string) bool { return !slices.Contains(listed, topic) }
	if slices.ContainsFunc(c.boundTopics(), isNew) {
		err = c.writeTopics(ctx, existed)
	}
	c.recorded.Store(err == nil)
	return err
}

// readTopics returns the group's whole list, or an error.
func (c *consumer) readTopics(ctx context.Context, conn *amqp.Connection) (topics []string, _ error) {
	name := listQueue(c.cfg.Group)
	err := withChannel(conn, func(channel *amqp.Channel) error {
		taken, err := takeStates(ctx, channel, name, true)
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
		topics, err = mergeTopics(nil, taken)
		return err
	})
	if isMissing(err) {
		return nil, nil
	}
	return topics, fatalIfRefused(err)
}

// writeTopics replaces the group's list with one that also has the topics of this instance.
func (c *consumer) writeTopics(ctx context.Context, expected bool) error {
	queue := listQueue(c.cfg.Group)
	extend := func(taken []amqp.Delivery) ([]byte, error) {
		topics, err := mergeTopics(c.boundTopics(), taken)
		if err != nil {
			return nil, err
		}
		return json.Marshal(topicList{topics})
	}
	err := c.publisher.do(ctx, func(ctx context.Context, out *outlet) error {
		if err := declareQueue(out.conn, queue, nil); err != nil {
			return err
		}
		return replaceMessage(ctx, out.conn, queue, expected, extend)
	})
	if err != nil {
		return fatalIfRefused(fmt.Errorf("record the topics in queue %s: %w", queue, err))
	}
	return nil
}

// mergeTopics adds the topics of all lists. There are several after instances have begun one at the same time.
func mergeTopics(topics []string, lists []amqp.Delivery) ([]string, error) {
	topics = slices.Clone(topics)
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
