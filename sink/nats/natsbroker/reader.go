package natsbroker

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/route"
)

// reader implements broker.Reader. A subject is a topic with one partition, and its offsets are the sequences of its stream.
// No topic counts as compacted: a stream knows no keys.
type reader struct {
	*Conn
	cloudEvents []string
	directory   *directory
	mappings    mappings
	grouped     []string              // the patterns of the last Ends, or else those of the database
	ended       map[string]string     // the stream of each topic or group that Ends or Describe has returned
	starts      map[string]knownStart // by stream, since the last Read
}

// knownStart is a recent result of reader.start.
type knownStart struct {
	sequence uint64
	at       time.Time
}

// streamOf returns the name of the stream of a subject or a group, or "".
func (r *reader) streamOf(ctx context.Context, topic string) (string, error) {
	if name := r.ended[topic]; name != "" || !isSubject(topic) || topic == withoutStream {
		return name, nil
	}
	name, err := r.mappings.streamOf(ctx, topic)
	if name != "" || err != nil {
		return name, err
	}
	return r.directory.find(ctx, topic)
}

func (r *reader) Describe(ctx context.Context, topic string) (broker.Topic, error) {
	name, err := r.streamOf(ctx, topic)
	if err != nil || name == "" {
		return broker.Topic{Group: withoutStream}, err
	}
	t := broker.Topic{Partitions: 1, Expires: true}
	if r.inGroup(topic) {
		t.Group = groupPrefix + name
		r.ended[t.Group] = name
	}
	return t, nil
}

// eachStream calls do for each stream that takes any of the topics, with those that it takes.
func (r *reader) eachStream(ctx context.Context, topics []string, do func(stream string, topics []string) error) error {
	taken := map[string][]string{}
	for _, topic := range topics {
		name, err := r.streamOf(ctx, topic)
		if err != nil {
			return err
		}
		if name != "" {
			taken[name] = append(taken[name], topic)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(taken)) {
		if err := do(name, taken[name]); err != nil {
			return err
		}
	}
	return nil
}

// existing is Info for a stream that must exist.
func (r *reader) existing(ctx context.Context, stream string) (*jetstream.StreamInfo, error) {
	info, err := r.Info(ctx, stream)
	if err == nil && info == nil {
		err = Fatalf("run it again", "stream %s was deleted meanwhile", stream)
	}
	return info, err
}

// Starts may answer with what it has found a moment ago, but not before the last Read.
func (r *reader) Starts(ctx context.Context, topics []string) (broker.Offsets, error) {
	starts := broker.Offsets{}
	err := r.eachStream(ctx, topics, func(stream string, topics []string) error {
		if time.Since(r.starts[stream].at) >= knownFor {
			start, err := r.start(ctx, stream)
			if err != nil {
				return err
			}
			r.starts[stream] = knownStart{start, time.Now()}
		}
		for _, topic := range topics {
			starts[broker.Partition{Topic: topic}] = int64(r.starts[stream].sequence)
		}
		return nil
	})
	return starts, err
}

// overtaking is how long an event is assumed to wait, at most, while later events of other keys are stored.
const overtaking = 5 * time.Minute

var errFound = errors.New("found")

// start returns 0 if a stream has all that it was given. Otherwise it returns a sequence whose message proves that no later event is gone.
// If consumers, limits by subject or people delete messages, none proves that.
func (r *reader) start(ctx context.Context, stream string) (start uint64, err error) {
	info, err := r.existing(ctx, stream)
	if err != nil {
		return 0, err
	}
	cfg, state := &info.Config, &info.State
	switch start = state.LastSeq + 1; {
	case cfg.SubjectTransform != nil, r.mappings.leadTo(stream): // its messages have other subjects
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
	defer clear(r.starts)
	return r.eachStream(ctx, what.Topics, func(stream string, topics []string) error {
		info, err := r.existing(ctx, stream)
		if err != nil || info.State.Msgs == 0 {
			return err
		}
		span := Span{Filter: r.filterFor(topics), From: info.State.FirstSeq, To: info.State.LastSeq, Since: what.Since}
		group, wanted := groupPrefix+stream, map[string]bool{}
		least := int64(math.MaxInt64)
		for _, topic := range topics {
			wanted[topic] = true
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
			s.Topic, s.Group, s.Offset = m.Subject, "", int64(m.Sequence)
			if wanted[group] && r.inGroup(m.Subject) {
				s.Group = group
			}
			if !wanted[s.Place().Topic] || s.Offset < what.From[s.Place()] {
				return nil
			}
			decodeMessage(&s.Message, m, r.cloudEvents != nil && route.Allows(r.cloudEvents, m.Subject))
			return visit(&s)
		})
	})
}

// Thinned reports false, because only compacted topics need it.
func (*reader) Thinned(string) (until time.Time, yes bool) { return until, false }

func (*reader) Partition([]byte, int) int32 { return 0 }

// Repeat fails, because only compacted topics need it.
func (*reader) Repeat(context.Context, *broker.Stored) error { return errors.ErrUnsupported }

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

// Recognize implements broker.Recognizer.
func (r *reader) Recognize(ctx context.Context, t broker.Identity, end []byte) (bool, error) {
	stream, saved, ok := parseEnd(t.Name, end)
	if !ok || !slices.ContainsFunc(append(saved.Earlier, saved.Created), func(created time.Time) bool { return identity(stream, created) == t }) {
		return false, nil
	}
	info, err := r.Info(ctx, stream)
	if err != nil {
		return false, err
	}
	result, err := saved.compare(ctx, r.Conn, info)
	return result == same, err
}

// IDs implements broker.Reader. A subject or a group has the ID of the stream that Ends has last found it in.
func (r *reader) IDs(ctx context.Context, names []string) (map[string]string, error) {
	ids, byStream := map[string]string{}, map[string]string{}
	for _, name := range names {
		stream, ok := strings.CutPrefix(name, endPrefix)
		if !ok {
			stream = r.ended[name]
		}
		if stream == "" {
			continue
		}
		if byStream[stream] == "" {
			info, err := r.Info(ctx, stream)
			if err != nil {
				return nil, err
			}
			byStream[stream] = broker.Deleted
			if info != nil {
				byStream[stream] = identity(stream, info.Created).ID
			}
		}
		ids[name] = byStream[stream]
	}
	return ids, nil
}
