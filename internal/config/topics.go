package config

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/walferry/walferry/internal/route"
)

// TopicRule returns the function that says why the destination of s does not allow a topic name, as for route.Config.IllegalTopic. It is nil
// for Kafka.
func TopicRule(s Sink) func(name string) string {
	if all := s.destinations(); len(all) > 0 {
		return all[0].illegalTopic
	}
	return nil
}

// IllegalTopic says why the destination of s does not allow a topic name, or returns "". The reason shows at most one character of the name.
func IllegalTopic(s Sink, name string) string {
	if rule := TopicRule(s); rule != nil {
		return rule(name)
	}
	return route.IllegalTopic(name)
}

// maxSubject leaves room for a reply subject and the prefix of an API call in the 4096 bytes of a server's default max_control_line.
const maxSubject = 1024

// IllegalSubject is the rule for the topics of JetStream. The reserved prefixes are those of the server's APIs and buckets, of replies, and of
// dead letters, which a row must not be able to address.
func IllegalSubject(name string) string {
	for _, prefix := range []string{"$", "_INBOX", "__"} {
		if strings.HasPrefix(name, prefix) {
			return "names that begin with " + prefix + " are reserved"
		}
	}
	return illegalText(name, maxSubject, func(r rune) bool { return r == '*' || r == '>' || unicode.IsSpace(r) })
}

// illegalShortText allows any text that fits a short string of AMQP.
func illegalShortText(name string) string {
	return illegalText(name, 255, func(rune) bool { return false })
}

// illegalText has the rules that apply to every destination, because topics appear in logs and in the labels of metrics.
func illegalText(name string, maxBytes int, forbidden func(rune) bool) string {
	switch {
	case name == "":
		return "it is empty"
	case len(name) > maxBytes:
		return fmt.Sprintf("it has %d bytes, the limit is %d", len(name), maxBytes)
	case !utf8.ValidString(name):
		return "it is not UTF-8"
	}
	for _, r := range name {
		if unicode.IsControl(r) || forbidden(r) {
			return fmt.Sprintf("%q is not allowed", r)
		}
	}
	return ""
}

// topicPattern checks a topic in which * stands for any text. kafka says what it must be with Kafka.
func (d routingRules) topicPattern(path string, c *Config, pattern, kafka string) {
	switch why := IllegalTopic(c.Sink, strings.ReplaceAll(pattern, "*", "x")); {
	case why == "":
	case c.Sink.IsKafka():
		d.must(false, path, "%s", kafka)
	default:
		d.errorf(path, "must be a legal topic name for %s: %s", c.Sink.Name(), why)
	}
}

// foreignSyntax returns the first character of a pattern that is a wildcard of a broker, a shell or SQL, belongs to a regular expression or a
// template, or separates the names of a list. It returns "" if there is none.
func foreignSyntax(pattern string) string {
	if i := strings.IndexAny(pattern, `>#+?%^$|\[({,; `); i >= 0 {
		return pattern[i : i+1]
	}
	return ""
}

// patternSyntax warns of a pattern for topics that seems to be in another syntax. Some destinations allow such characters in a topic.
func (d *document) patternSyntax(path, pattern string) {
	if char := foreignSyntax(pattern); char != "" {
		d.warnf(path, "has %s, in which %q matches only itself: write * for any text, and list each pattern on its own", show(pattern), char)
	}
}
