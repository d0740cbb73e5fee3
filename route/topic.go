package route

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/walferry/walferry/decode"
)

const topicPlaceholder = "{aggregatetype}"

// Topic returns the topic for ev. It returns a *PoisonError if the name is reserved or illegal in Kafka. The check is needed because the name may
// contain the aggregate type, which any writer to the outbox can choose.
func (rt *Router) Topic(ev *decode.Event) (string, error) {
	template := rt.cfg.Sources[ev.Source].Topic
	if !strings.Contains(template, topicPlaceholder) {
		return template, nil // a fixed name is not cached, because the number of aggregate types is unbounded
	}
	if name, ok := rt.topics[ev.Source][string(ev.AggregateType)]; ok {
		return name, nil
	}
	name := strings.ReplaceAll(template, topicPlaceholder, string(ev.AggregateType))
	reason := IllegalTopic(name)
	if reason == "" && slices.Contains(rt.cfg.Reserved, name) {
		reason = "it is a topic for walferry alone, checkpoint.topic or kafka.dead_letter_topic"
	}
	if reason != "" {
		// The topic name contains user data, so the error shows at most one character of it.
		return "", &PoisonError{Ref(ev, ""), "its aggregate type does not make a legal topic name: " + reason}
	}
	rt.topics[ev.Source][string(ev.AggregateType)] = name
	return name, nil
}

// MayPublish reports whether events may be routed to topic. It is true for every name that Topic returns, but may have false
// positives. It is safe for concurrent use.
func (rt *Router) MayPublish(topic string) bool {
	return slices.ContainsFunc(rt.cfg.Sources, func(s Source) bool {
		parts := strings.Split(s.Topic, topicPlaceholder)
		last := len(parts) - 1
		return s.Topic == topic || last > 0 && strings.HasPrefix(topic, parts[0]) && strings.HasSuffix(topic, parts[last])
	})
}

// IllegalTopic says what is wrong with a topic name, "" if nothing is. The rule is Kafka's own
// (org.apache.kafka.common.internals.Topic).
func IllegalTopic(name string) string {
	rest := strings.TrimLeft(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-")
	switch {
	case name == "", name == ".", name == "..":
		return "it is empty, . or .."
	case len(name) > 249:
		return fmt.Sprintf("it has %d characters, Kafka allows 249", len(name))
	case strings.HasPrefix(name, "__"):
		return "names that begin with __ are Kafka's own"
	case rest != "":
		char, _ := utf8.DecodeRuneInString(rest)
		return fmt.Sprintf("%q is none of a-z A-Z 0-9 . _ -", char)
	}
	return ""
}
