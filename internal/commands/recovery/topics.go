package recovery

import (
	"context"
	"slices"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/tally"
)

// readTimeout is how long a read may wait for data from the brokers while it has not reached the end of a partition.
const readTimeout = time.Minute

// topic is what is known of a topic that rows go to.
type topic struct {
	broker.Topic

	// name is the name of the topic, or the name of its group if there are too many topics to remember.
	name string

	// complete says that the topic has every record that it was given. A row without a record is then missing, even if
	// it is recorded as delivered.
	complete bool
}

// topic describes a topic, and remembers it in s.topics. It returns the zero topic if the broker cannot be read back.
func (s *search) topic(ctx context.Context, name string) (*topic, error) {
	if known := s.topics[name]; known != nil {
		return known, nil
	}
	if s.reader == nil {
		return &topic{}, nil
	}
	described, err := s.reader.Describe(ctx, name)
	if err != nil {
		return nil, err
	}
	if described.Group != "" && len(s.topics) >= tally.MaxTopics {
		name = described.Group
		if known := s.topics[name]; known != nil {
			return known, nil
		}
	}
	t := &topic{Topic: described, name: name, complete: !described.Compacted}
	if t.Partitions > 0 {
		starts, err := s.reader.Starts(ctx, []string{name})
		if err != nil {
			return nil, err
		}
		for _, start := range starts {
			t.complete = t.complete && start == 0
		}
	}
	s.topics[name] = t
	return t, nil
}

// mayReadTopic reports whether a topic is in s.topics, or may belong to a group that is.
func (s *search) mayReadTopic(name string) bool {
	mayHaveGroups := len(s.topics) > tally.MaxTopics
	return s.topics[name] != nil || mayHaveGroups
}

// readTopics visits the events in those of the topics that exist, starting at time from (zero: the beginning).
func (s *search) readTopics(ctx context.Context, names []string, from time.Time, visit func(delivery.Digest, *broker.Stored) error) error {
	if s.reader == nil {
		return nil
	}
	names = slices.DeleteFunc(names, func(name string) bool { return s.topics[name].Partitions == 0 })
	if err := s.noteHolders(ctx, names); err != nil {
		return err
	}
	what := broker.Range{
		Topics:   names,
		Since:    from,
		Progress: func(done, total int64) { s.progress(stageTopics, done, total) },
	}
	return s.reader.Read(ctx, what, func(k *broker.Stored) error {
		if k.ID() == nil {
			s.result.recordsWithoutID++
		}
		if !s.namer.Ours(&k.Message) {
			return nil
		}
		return visit(s.namer.Identity(&k.Message), k)
	})
}

// noteHolders notes topics before their records are accepted in place of rows.
func (s *search) noteHolders(ctx context.Context, names []string) error {
	if s.DryRun {
		return nil
	}
	holders, err := delivery.FindHolders(ctx, s.DB, s.reader, names)
	if err != nil {
		return err
	}
	return holders.Note(ctx, s.DB)
}
