package nats

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/finding"
)

const (
	reviewEvery = 2 * time.Second // how often a sink looks at its streams
	maxTopics   = 10_000          // that it remembers, because rows choose them
)

// target is a stream as it was when the sink last looked. It does not change.
type target struct {
	*jetstream.StreamInfo
	wanted      []string // with interest retention, the filters of its consumers
	end         *end
	usualAnswer string
}

func (t *target) tooSmallFor(size int) bool {
	return t != nil && t.Config.MaxMsgSize > 0 && size > int(t.Config.MaxMsgSize)
}

// refuses returns why a message must not be sent to a subject yet, or "". t is nil if no stream takes the subject.
func (t *target) refuses(subject string) string {
	switch {
	case t == nil:
		return fmt.Sprintf("no stream takes subject %s: run `walferry init`, or add the subject to a stream", subject)
	case t.Config.NoAck:
		return fmt.Sprintf("stream %s acknowledges nothing: turn no_ack off", t.Config.Name)
	case t.Config.Retention == jetstream.InterestPolicy && !t.keeps(subject):
		return fmt.Sprintf("stream %s has interest retention and no consumer for subject %s, so it would drop the event: create a consumer", t.Config.Name, subject)
	}
	return ""
}

// keeps reports whether a consumer wants a subject. What a transform makes of the subject is not worked out, so then a consumer must want all.
func (t *target) keeps(subject string) bool {
	if t.Config.SubjectTransform != nil {
		subject = ">"
	}
	return anyCovers(t.wanted, subject)
}

// wanted returns the filters of a stream's consumers.
func (c *Conn) wanted(ctx context.Context, stream string) (filters []string, err error) {
	for offset := 0; ; {
		var page struct {
			Total     int
			Consumers []jetstream.ConsumerInfo
		}
		if err := c.call(ctx, "CONSUMER.LIST."+stream, map[string]int{"offset": offset}, &page); err != nil {
			return nil, fmt.Errorf("list the consumers of stream %s: %w", stream, err)
		}
		for _, consumer := range page.Consumers {
			if cfg := &consumer.Config; len(cfg.FilterSubjects) > 0 {
				filters = append(filters, cfg.FilterSubjects...)
			} else {
				filters = append(filters, cmp.Or(cfg.FilterSubject, ">"))
			}
		}
		if offset += len(page.Consumers); offset >= page.Total || len(page.Consumers) == 0 {
			return filters, nil
		}
	}
}

// lookup says which stream takes a topic.
type lookup struct {
	stream  string // "" if none
	at      time.Time
	doubted bool
}

// targets knows the streams of a sink. It is safe for concurrent use.
type targets struct {
	conn   *Conn
	losses *lossWatch
	log    zerolog.Logger

	asking sync.Mutex // one question at a time, so that an older answer never replaces a newer one

	mu      sync.Mutex
	byName  map[string]*target
	byTopic map[string]lookup
}

// find returns the stream that takes a topic, or nil.
func (s *targets) find(ctx context.Context, topic string) (*target, error) {
	if t, ok := s.known(topic); ok {
		return t, nil
	}
	s.asking.Lock()
	defer s.asking.Unlock()
	if t, ok := s.known(topic); ok {
		return t, nil
	}
	var names struct{ Streams []string }
	if err := s.conn.call(ctx, "STREAM.NAMES", map[string]string{"subject": topic}, &names); err != nil {
		return nil, fmt.Errorf("look up the stream of subject %s: %w", topic, err)
	}
	var t *target
	var name string
	if len(names.Streams) > 0 {
		var err error
		name = names.Streams[0]
		if t, err = s.look(ctx, name); err != nil {
			return nil, err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.byTopic) >= maxTopics {
		clear(s.byTopic)
	}
	s.byTopic[topic] = lookup{stream: name, at: time.Now()}
	return t, nil
}

func (s *targets) known(topic string) (t *target, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l, ok := s.byTopic[topic]
	t = s.byName[l.stream]
	return t, ok && (t != nil && !l.doubted || time.Since(l.at) < knownFor)
}

// forget makes find ask about a topic again.
func (s *targets) forget(topic string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.byTopic[topic]
	l.doubted = true
	s.byTopic[topic] = l
}

func (s *targets) findAnew(ctx context.Context, topic string) (*target, error) {
	s.forget(topic)
	return s.find(ctx, topic)
}

// review looks at the streams with these names, and at those that are known.
func (s *targets) review(ctx context.Context, names []string) error {
	s.asking.Lock()
	defer s.asking.Unlock()
	s.mu.Lock()
	names = slices.AppendSeq(names, maps.Keys(s.byName))
	s.mu.Unlock()
	for _, name := range names {
		if _, err := s.look(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// look reads a stream, and has the lossWatch compare it with what it has acknowledged. The caller holds s.asking.
func (s *targets) look(ctx context.Context, name string) (*target, error) {
	end := s.losses.end(name)
	info, err := s.losses.inspect(ctx, s.conn, end)
	if err != nil {
		return nil, err
	}
	var t *target
	if info != nil {
		t = &target{StreamInfo: info, end: end, usualAnswer: `{"stream":"` + name + `","seq":`}
		if info.Config.Retention == jetstream.InterestPolicy {
			if t.wanted, err = s.conn.wanted(ctx, name); err != nil {
				return nil, err
			}
		}
	}
	s.mu.Lock()
	before := s.byName[name]
	if s.byName[name] = t; t == nil {
		delete(s.byName, name)
	}
	topics := s.unwanted(before, t)
	s.mu.Unlock()
	if t != nil && before == nil {
		s.warn(info)
	}
	if len(topics) > 0 {
		s.losses.dropped(name, slices.Min(topics), before.State.LastSeq)
	}
	return t, nil
}

// unwanted returns the topics in use that have lost their last consumer, if the stream has got messages meanwhile. The caller holds s.mu.
func (s *targets) unwanted(before, now *target) (topics []string) {
	if before == nil || now == nil || now.Config.Retention != jetstream.InterestPolicy || now.end.last.Load() <= before.State.LastSeq {
		return nil
	}
	for topic, l := range s.byTopic {
		if l.stream == now.Config.Name && before.refuses(topic) == "" && !now.keeps(topic) {
			topics = append(topics, topic)
		}
	}
	return topics
}

// warn logs the settings by which a stream deletes events that nobody has read.
func (s *targets) warn(info *jetstream.StreamInfo) {
	var found finding.List
	checkKeeping(&found, info)
	for _, f := range found {
		if f.Status == finding.Warning {
			s.log.Warn().Str("hint", f.Cure[0]).Msg(f.Name + " " + f.Found + ": " + f.Why)
		}
	}
}

// watch reviews the streams until the connection ends.
func (l *link) watch() {
	for {
		select {
		case <-l.alive.Done():
			return
		case <-time.After(reviewEvery):
		}
		if err := l.targets.review(l.alive, nil); err != nil {
			l.end(err)
		}
	}
}
