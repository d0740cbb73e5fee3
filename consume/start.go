package consume

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/consume/internal/engine"
	"github.com/walferry/walferry/consume/subscribe"
)

type (
	offsets  = map[string]map[int32]kgo.Offset
	adjuster = func(context.Context, offsets) (offsets, error)
)

// starter decides where assigned partitions begin. The client calls fetched and then adjust, for one assignment at a time.
type starter struct {
	*Consumer
	work   context.Context
	users  adjuster // the user's own kgo.AdjustFetchOffsetsFn, or nil
	client *kgo.Client
	found  map[place]mark
}

func (s *starter) fetched(_ context.Context, client *kgo.Client, response *kmsg.OffsetFetchResponse) error {
	s.client, s.found = client, map[place]mark{}
	for _, topic := range response.Topics {
		for _, p := range topic.Partitions {
			metadata := ""
			if p.Metadata != nil {
				metadata = *p.Metadata
			}
			s.found[place{topic.Topic, p.Partition}] = mark{p.Offset, metadata}
		}
	}
	return nil
}

// adjust gives each partition without a commit an exact offset, and begins the assignments before any of their records arrives.
func (s *starter) adjust(ctx context.Context, all offsets) (_ offsets, err error) {
	if s.users != nil {
		if all, err = s.users(ctx, all); err != nil {
			return nil, err
		}
	}
	defer s.health.starting(nil)
	starts := map[place]int64{}
	for topic, partitions := range all {
		for err := s.locate(ctx, topic, partitions, starts); err != nil; err = s.locate(ctx, topic, partitions, starts) {
			s.health.starting(err)
			engine.Wait(ctx, 250*time.Millisecond)
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
		}
	}
	for at, found := range s.found {
		s.assigned.assign(s.work, at, found)
		if offset, ok := starts[at]; ok {
			all[at.topic][at.partition] = kgo.NewOffset().At(offset)
			s.assigned.begin(at, offset)
			s.log.Begins(ctx, offset > 0, "topic", at.topic, "partition", at.partition, "offset", offset)
		}
		s.announce(subscribe.Assigned, at)
	}
	engine.Signal(s.health.look)
	return all, nil
}

// locate adds the partitions of a topic that have no commit to starts.
func (s *starter) locate(ctx context.Context, topic string, partitions map[int32]kgo.Offset, starts map[place]int64) (err error) {
	option, _ := s.client.OptValue(kgo.ConsumeStartOffset).(kgo.Offset)
	_, own := s.tiers[topic]
	var commits map[place]int64
	var oldest []place
	for number, o := range partitions {
		at := place{topic, number}
		switch {
		case s.found[at].offset >= 0, !own && o == o.AtCommitted(): // the client reports the latter
		case own, o == o.AtStart().Relative(0):
			oldest = append(oldest, at)
		case o != option: // the user's function has chosen it
			chosen, err := resolve(ctx, s.client, o, at)
			if err != nil {
				return err
			}
			starts[at] = chosen[at]
		default:
			if commits == nil {
				if commits, err = s.enter(ctx, topic, option); err != nil {
					return err
				}
			}
			if offset, ok := commits[at]; ok {
				starts[at] = offset
			} else { // the partition is younger than the group
				oldest = append(oldest, at)
			}
		}
	}
	// A partition without a leader must not hold up the others. The client finds its oldest record later.
	found, err := listOffsets(ctx, s.client, atOldest, oldest...)
	if err != nil {
		s.log.Event(ctx, slog.LevelInfo, "consume: a partition has no commit, and begins with its oldest record, whose offset is not known yet",
			"topic", topic, "error", err)
	}
	for _, at := range oldest {
		partitions[at.partition] = kgo.NewOffset().AtStart()
		if p, ok := found[at]; ok {
			starts[at] = p.Offset
		}
	}
	return nil
}

// enter returns the commits of a topic. If the group has none, it commits the start of all partitions in one request, also of those
// that other members have. So a partition that later has no commit is known to be new.
func (s *starter) enter(ctx context.Context, topic string, start kgo.Offset) (map[place]int64, error) {
	all, commits, err := fetchCommits(ctx, s.client, topic)
	if err != nil || len(commits) > 0 {
		return commits, err
	}
	if s.health.wasMissing(topic) { // all of its records are younger than the consumer
		start = kgo.NewOffset().AtStart()
	}
	if commits, err = resolve(ctx, s.client, start, all...); err != nil {
		return nil, err
	}
	marks := map[place]mark{}
	for at, offset := range commits {
		marks[at] = mark{offset: offset}
	}
	s.committed.Lock()
	defer s.committed.Unlock()
	return commits, s.store(ctx, s.client, marks)
}

// resolve returns the offsets that o stands for now, by the rules of kgo.ConsumeStartOffset.
func resolve(ctx context.Context, client *kgo.Client, o kgo.Offset, all ...place) (map[place]int64, error) {
	var fields struct { // kgo.Offset shows them only as JSON
		At, Relative int64
		Lookback     string
	}
	text, err := o.MarshalJSON()
	if err := errors.Join(err, json.Unmarshal(text, &fields)); err != nil {
		return nil, err
	}
	list := func(milli int64, all ...place) (found listed) {
		if err == nil {
			found, err = listOffsets(ctx, client, milli, all...)
		}
		return found
	}
	oldest, ends, resolved := list(atOldest, all...), list(atEnd, all...), map[place]int64{}
	for _, at := range all {
		offset := fields.At
		switch lookback, invalid := time.ParseDuration(fields.Lookback); {
		case invalid == nil:
			offset = list(max(list(atLatest, at)[at].Timestamp-lookback.Milliseconds(), 0), at)[at].Offset
		case o == o.AfterMilli(fields.At):
			offset = list(fields.At, at)[at].Offset
		}
		switch offset {
		case atEnd: // also the answer if no record is that young
			offset = ends[at].Offset
		case atOldest:
			offset = oldest[at].Offset
		}
		resolved[at] = min(max(offset+fields.Relative, oldest[at].Offset), ends[at].Offset)
	}
	return resolved, err
}
