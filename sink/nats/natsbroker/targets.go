package natsbroker

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/lib/finding"
)

// reviewEvery is how often a sink looks at its streams.
const reviewEvery = 2 * time.Second

// experience is what a sink keeps from one look at a stream to the next.
type experience struct {
	noted    atomic.Bool // see link.note
	batching batching
	used     usage
}

// known is the streams that a sink has looked at. It does not change.
type known []*target

func (k known) taking(subject string) *target {
	for _, t := range k {
		if t.takes(subject) {
			return t
		}
	}
	return nil
}

func (k known) named(name string) *target {
	for _, t := range k {
		if t.Config.Name == name {
			return t
		}
	}
	return nil
}

// detour says that a stream has acknowledged a message whose subject belongs to another stream, or with "" to none.
type detour struct{ from, to string }

// targets knows the streams of a sink. It is safe for concurrent use.
type targets struct {
	conn   *Conn
	losses *lossWatch
	log    zerolog.Logger

	asking    sync.Mutex           // one question at a time, so that an older answer never replaces a newer one
	directory *directory           // guarded by asking, like looked
	looked    map[string]time.Time // by stream

	all    atomic.Pointer[known]
	detour atomic.Pointer[detour] // the latest
}

func (s *targets) known() known {
	if all := s.all.Load(); all != nil {
		return *all
	}
	return nil
}

// find returns the stream that takes a topic, or nil.
func (s *targets) find(ctx context.Context, topic string) (*target, error) {
	if t := s.known().taking(topic); t != nil {
		return t, nil
	}
	s.asking.Lock()
	defer s.asking.Unlock()
	name, err := s.directory.find(ctx, topic)
	if err == nil && name != "" {
		err = s.look(ctx, name)
	}
	return s.known().taking(topic), err
}

// findAnew is find with an answer that is not older than knownFor.
func (s *targets) findAnew(ctx context.Context, topic string) (*target, error) {
	if t := s.known().taking(topic); t != nil {
		if _, err := s.named(ctx, t.Config.Name); err != nil {
			return nil, err
		}
	}
	return s.find(ctx, topic)
}

// named returns a stream, or nil. The answer is not older than knownFor.
func (s *targets) named(ctx context.Context, name string) (*target, error) {
	s.asking.Lock()
	defer s.asking.Unlock()
	var err error
	if time.Since(s.looked[name]) >= knownFor {
		err = s.look(ctx, name)
	}
	return s.known().named(name), err
}

// likely returns the known stream that will probably get a topic, or nil, and the subject that it has there.
func (s *targets) likely(topic string) (t *target, subject string) {
	all := s.known()
	t = all.taking(topic)
	if d := s.detour.Load(); d != nil && d.from == t.name() {
		return all.named(d.to), anySubject
	}
	return t, topic
}

// went notes which stream has answered a message that was meant for one.
func (s *targets) went(from, to string) {
	switch d := s.detour.Load(); {
	case from != to && (d == nil || *d != detour{from, to}):
		s.detour.Store(&detour{from, to})
	case from == to && d != nil && d.from == from:
		s.detour.Store(nil)
	}
}

// review looks at the streams with these names, and at those that are known.
func (s *targets) review(ctx context.Context, names []string) error {
	s.asking.Lock()
	defer s.asking.Unlock()
	for _, t := range s.known() {
		names = append(names, t.Config.Name)
	}
	for _, name := range names {
		if err := s.look(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// lookIfReplaced looks at a stream if it has another time of creation than t.
func (s *targets) lookIfReplaced(ctx context.Context, t *target) error {
	s.asking.Lock()
	defer s.asking.Unlock()
	info, err := s.conn.Info(ctx, t.Config.Name)
	if err != nil {
		return err
	}
	if info != nil && info.Created.Equal(t.Created) {
		return nil
	}
	return s.look(ctx, t.Config.Name)
}

// look reads a stream, and has the lossWatch compare it with what it has acknowledged. The caller holds s.asking.
func (s *targets) look(ctx context.Context, name string) error {
	end, before := s.losses.end(name), s.known().named(name)
	info, err := s.losses.inspect(ctx, s.conn, end)
	if err != nil {
		return err
	}
	s.looked[name] = time.Now()
	others := slices.DeleteFunc(slices.Clone(s.known()), func(t *target) bool { return t == before })
	if info == nil {
		delete(s.directory.subjects, name)
		s.all.Store(&others)
		return nil
	}
	t := &target{StreamInfo: info, end: end}
	if info.Config.Retention == jetstream.InterestPolicy {
		t.wanted, err = s.conn.wanted(ctx, name)
		if err != nil {
			return err
		}
	}
	if before != nil && before.Created.Equal(info.Created) {
		t.experience = before.experience
	} else {
		t.experience = &experience{used: usage{subjects: map[string]bool{}}}
		t.batching.limit.Store(maxBatch)
		s.warn(info)
	}
	s.directory.subjects[name] = info.Config.Subjects
	s.all.Store(new(append(others, t)))
	if subjects := unwanted(before, t); len(subjects) > 0 {
		s.losses.dropped(name, slices.Min(subjects), before.State.LastSeq)
	}
	return nil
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
