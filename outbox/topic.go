package outbox

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// topicRule returns the function that says what is wrong with a topic name for a value of Config.Sink, or nil if that value is not known.
func topicRule(sink string) func(name string) string {
	switch sink {
	case "", "kafka", "file":
		return illegalTopic
	case "nats":
		return illegalSubject
	case "rabbitmq", "webhook", "sqs", "sns":
		return func(name string) string { return illegalText(name, 255, unicode.IsControl) }
	}
	return nil
}

// illegalTopic says what is wrong with a topic name, "" if nothing is. It has Kafka's rules and walferry's.
func illegalTopic(name string) string {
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

func illegalSubject(name string) string {
	for _, prefix := range []string{"$", "_INBOX", "__"} {
		if strings.HasPrefix(name, prefix) {
			return "names that begin with " + prefix + " are reserved"
		}
	}
	if strings.Contains("."+name+".", "..") {
		return "it has a dot at an end, or two in a row"
	}
	return illegalText(name, 1024, func(r rune) bool { return r == '*' || r == '>' || unicode.IsSpace(r) || unicode.IsControl(r) })
}

func illegalText(name string, maxBytes int, forbidden func(rune) bool) string {
	if len(name) > maxBytes {
		return fmt.Sprintf("it has %d bytes, the limit is %d", len(name), maxBytes)
	}
	if i := strings.IndexFunc(name, forbidden); i >= 0 {
		char, _ := utf8.DecodeRuneInString(name[i:])
		return fmt.Sprintf("%q is not allowed", char)
	}
	return ""
}
