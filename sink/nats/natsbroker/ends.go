package natsbroker

import (
	"context"
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/route"
)

// groupPrefix and the name of a stream make the name of a group: the subjects in that stream that match the patterns of the last Ends.
const groupPrefix = "* in stream "

// withoutStream is the group of the subjects that no stream takes.
const withoutStream = "* in no stream"

// Ends returns the next sequence of its stream for each subject. If a pattern has a *, it returns one group for each stream instead, because
// a stream may have millions of subjects.
func (r *reader) Ends(ctx context.Context, patterns []string) (broker.Offsets, error) {
	ends := broker.Offsets{}
	grouped := slices.ContainsFunc(patterns, func(pattern string) bool { return strings.Contains(pattern, "*") })
	r.grouped = patterns
	for _, pattern := range patterns {
		filter := filterOf(pattern)
		if !isSubject(filter) || strings.ContainsAny(pattern, " \t\r\n>") {
			continue
		}
		streams, err := r.streamsOf(ctx, filter)
		if err != nil {
			return nil, err
		}
		for _, info := range streams {
			topic := pattern
			if grouped {
				topic = groupPrefix + info.Config.Name
			}
			ends[broker.Partition{Topic: topic}], r.ended[topic] = int64(info.State.LastSeq)+1, info.Config.Name
		}
	}
	return ends, nil
}

// streamsOf returns the streams that get the subjects of a filter.
func (r *reader) streamsOf(ctx context.Context, filter string) ([]*jetstream.StreamInfo, error) {
	mapped, err := r.mappings.streamOf(ctx, filter)
	if err != nil {
		return nil, err
	}
	if mapped == "" {
		return r.eventStreams(ctx, filter)
	}
	info, err := r.existing(ctx, mapped)
	return []*jetstream.StreamInfo{info}, err
}

func (r *reader) inGroup(subject string) bool {
	return route.Allows(r.grouped, subject) && config.IllegalSubject(subject) == ""
}

// filterFor returns a filter that matches at least the subjects of some topics or groups.
func (r *reader) filterFor(topics []string) string {
	if len(topics) == 1 && strings.HasPrefix(topics[0], groupPrefix) {
		topics = r.grouped
	}
	if len(topics) == 1 {
		return filterOf(topics[0])
	}
	return ">"
}
