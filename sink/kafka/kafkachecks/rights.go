package kafkachecks

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/decode"
)

// SeeACLs names the one list of the ACLs that walferry needs.
const SeeACLs = "docs/guides/kafka.md#permissions has the commands"

// operations is a list of operations on a topic.
type operations []kmsg.ACLOperation

func (o operations) String() string {
	names := make([]string, len(o))
	for i, operation := range o {
		names[i] = operation.String()
	}
	return strings.Join(names, ", ")
}

// lackedOn returns those of o that the brokers do not allow on a topic, which
// need not exist. It returns nothing if they do not tell, as old brokers do.
func (o operations) lackedOn(topic kmsg.MetadataResponseTopic) operations {
	allowed := topic.AuthorizedOperations
	if allowed <= 0 {
		return nil
	}
	isAllowed := func(operation kmsg.ACLOperation) bool { return allowed&(1<<operation) != 0 }
	return slices.DeleteFunc(slices.Clone(o), isAllowed)
}

// Unreadable returns the topics of events that the client may describe, but not
// read. For a pattern without a topic so far, it returns the pattern if a new
// topic could not be read.
func Unreadable(ctx context.Context, client *kgo.Client, patterns []string) ([]string, error) {
	all, err := describe(ctx, client, nil)
	if err != nil {
		return nil, err
	}
	shownAs := map[string]string{} // by the name of the topic that is asked for
	for _, pattern := range patterns {
		topics := existing(pattern, all)
		for _, name := range topics {
			shownAs[name] = name
		}
		if len(topics) == 0 {
			shownAs[exampleOf(pattern)] = pattern
		}
	}
	if len(shownAs) == 0 { // no names would mean all topics
		return nil, nil
	}
	found, err := describe(ctx, client, slices.Collect(maps.Keys(shownAs)))
	var unreadable []string
	for name, topic := range found {
		if len(operations{kmsg.ACLOperationRead}.lackedOn(topic)) > 0 {
			unreadable = append(unreadable, shownAs[name])
		}
	}
	slices.Sort(unreadable)
	return unreadable, err
}

// existing returns the topics that match a pattern. A bare * has none, because
// it would also match the topics of other applications.
func existing(pattern string, all map[string]kmsg.MetadataResponseTopic) (names []string) {
	if pattern == "*" {
		return nil
	}
	for name := range all {
		if decode.Match(pattern, name) {
			names = append(names, name)
		}
	}
	return names
}

// exampleOf returns the name of a topic that matches a pattern.
func exampleOf(pattern string) string { return strings.ReplaceAll(pattern, "*", "doctor") }
