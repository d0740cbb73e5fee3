package nats

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/route"
)

// reader implements broker.Reader. A subject is a topic with one partition, and its offsets are the sequences of its stream.
// No topic counts as compacted: a stream knows no keys.
type reader struct {
	*Conn
	cloudEvents []string
	streamOf    map[string]string // by topic
}

// NewReader implements broker.Readable.
func (b Broker) NewReader(ctx context.Context, _ broker.Patience) (broker.Reader, error) {
	c, err := b.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return &reader{c, b.CloudEvents, map[string]string{}}, nil
}

func (r *reader) Describe(ctx context.Context, topic string) (broker.Topic, error) {
	if !isSubject(topic) {
		return broker.Topic{}, nil
	}
	found, err := r.streams(ctx, topic)
	if err != nil || len(found) == 0 {
		return broker.Topic{}, err
	}
	r.streamOf[topic] = found[0].Config.Name
	return broker.Topic{Partitions: 1, Expires: true}, nil
}

// eachStream calls do for each stream that takes any of the topics, with those that it takes.
func (r *reader) eachStream(ctx context.Context, topics []string, do func(*jetstream.StreamInfo, []string) error) error {
	taken := map[string][]string{}
	for _, topic := range topics {
		if r.streamOf[topic] == "" {
			if _, err := r.Describe(ctx, topic); err != nil {
				return err
			}
		}
		if name := r.streamOf[topic]; name != "" {
			taken[name] = append(taken[name], topic)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(taken)) {
		info, err := r.Info(ctx, name)
		if err == nil && info == nil {
			err = Fatalf("run it again", "stream %s was deleted meanwhile", name)
		}
		if err == nil {
			err = do(info, taken[name])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *reader) Starts(ctx context.Context, topics []string) (broker.Offsets, error) {
	starts := broker.Offsets{}
	err := r.eachStream(ctx, topics, func(info *jetstream.StreamInfo, topics []string) error {
		start, err := r.start(ctx, info)
		for _, topic := range topics {
			starts[broker.Partition{Topic: topic}] = int64(start)
		}
		return err
	})
	return starts, err
}

// overtaking is how long an event is assumed to wait, at most, while later events of other keys are stored.
const overtaking = 5 * time.Minute

var errFound = errors.New("found")

// start returns 0 if a stream has all that it was given. Otherwise it returns a sequence whose message proves that no later event is gone.
// If consumers, limits by subject or people delete messages, none proves that.
func (r *reader) start(ctx context.Context, info *jetstream.StreamInfo) (start uint64, err error) {
	cfg, state := &info.Config, &info.State
	switch start = state.LastSeq + 1; {
	case cfg.SubjectTransform != nil: // its messages have other subjects
		return start, nil
	case state.Msgs == state.LastSeq:
		return 0, nil
	case cfg.Retention != jetstream.LimitsPolicy, state.Msgs == 0, state.FirstSeq+state.Msgs != start:
		return start, nil
	}
	err = r.Scan(ctx, info, Span{Filter: ">", To: state.LastSeq, Since: state.FirstTime.Add(overtaking)}, func(m *Message) error {
		start = m.Sequence
		return errFound
	})
	if errors.Is(err, errFound) {
		err = nil
	}
	return start, err
}

func (r *reader) Read(ctx context.Context, what broker.Range, visit func(*broker.Stored) error) error {
	var s broker.Stored
	var done, total int64
	return r.eachStream(ctx, what.Topics, func(info *jetstream.StreamInfo, topics []string) error {
		if info.State.Msgs == 0 {
			return nil
		}
		span, cloudEvents := Span{Filter: ">", From: info.State.FirstSeq, To: info.State.LastSeq, Since: what.Since}, map[string]bool{}
		if len(topics) == 1 {
			span.Filter = topics[0]
		}
		least := int64(math.MaxInt64)
		for _, topic := range topics {
			cloudEvents[topic] = r.cloudEvents != nil && route.Allows(r.cloudEvents, topic)
			least = min(least, what.From[broker.Partition{Topic: topic}])
		}
		if span.From = max(span.From, uint64(least)); span.From > span.To {
			return nil
		}
		done, total = total, total+int64(span.To-span.From+1)
		return r.Scan(ctx, info, span, func(m *Message) error {
			if what.Progress != nil {
				what.Progress(done+int64(m.Sequence-span.From+1), total)
			}
			binding, wanted := cloudEvents[m.Subject]
			if s.Offset = int64(m.Sequence); !wanted || s.Offset < what.From[broker.Partition{Topic: m.Subject}] {
				return nil
			}
			decodeMessage(&s.Message, m, binding)
			return visit(&s)
		})
	})
}

// Thinned reports false, because only compacted topics need it.
func (*reader) Thinned(string) (until time.Time, yes bool) { return until, false }

func (*reader) Partition([]byte, int) int32 { return 0 }

// Repeat fails, because only compacted topics need it.
func (*reader) Repeat(context.Context, *broker.Stored) error { return errors.ErrUnsupported }
