package reconcile

import (
	"context"
	"fmt"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/tally"
	"github.com/walferry/walferry/internal/publish/deadletter"
)

// topicNumber returns a topic's index in comparison.topics. On first use, it fetches the topic's partition count and
// cleanup policy. Once there are many topics, further ones share the index of their group.
func (w *run) topicNumber(ctx context.Context, name string) (uint32, error) {
	if n, ok := w.topicNumbers[name]; ok {
		return n, nil
	}
	found, err := w.reader.Describe(ctx, name)
	if err != nil {
		return 0, err
	}
	if found.Group != "" && len(w.topicNumbers) >= tally.MaxTopics {
		name = found.Group
		if n, ok := w.topicNumbers[name]; ok {
			return n, nil
		}
	}
	t := &topic{name: name, partitions: make([]partition, found.Partitions), compacted: found.Compacted}
	if found.Assumed {
		w.hints = append(w.hints, fmt.Sprintf("cleanup.policy of topic %s cannot be read, so no row is called missing there: grant the client DESCRIBE_CONFIGS on it", name))
	}
	n := uint32(len(w.comparison.topics))
	w.comparison.topics = append(w.comparison.topics, t)
	w.topicNumbers[name] = n
	return n, nil
}

// readTopics reads every topic that an outbox row is routed to, and adds its records to the comparison with the rows.
func (w *run) readTopics(ctx context.Context) error {
	var names []string
	for _, t := range w.comparison.topics {
		if len(t.partitions) > 0 {
			names = append(names, t.name)
		}
	}
	holders, err := delivery.FindHolders(ctx, w.o.DB, w.reader, names)
	if err != nil {
		return err
	}
	w.holders = holders
	what := broker.Range{Topics: names, Since: w.since.records, Progress: w.progress(StageTopics)}
	if err := w.reader.Read(ctx, what, w.record); err != nil {
		return err
	}
	// The start offsets are fetched last, because the broker may have deleted records before they were read.
	start, err := w.reader.Starts(ctx, names)
	if err != nil {
		return err
	}
	for p, offset := range start {
		t := w.comparison.topics[w.topicNumbers[p.Topic]]
		if int(p.Number) >= len(t.partitions) {
			return morePartitions(p.Topic)
		}
		t.partitions[p.Number].start = offset
	}
	return w.checkAbsent(ctx)
}

func morePartitions(topic string) error {
	return hint.Errorf("run it again", "topic %q was given more partitions while it was read", topic)
}

// checkAbsent fails if a topic that was reported as nonexistent during the table scan exists now. A broker with stale
// metadata can cause that.
func (w *run) checkAbsent(ctx context.Context) error {
	for _, t := range w.comparison.topics {
		if len(t.partitions) > 0 {
			continue
		}
		found, err := w.reader.Describe(ctx, t.name)
		if err != nil {
			return err
		}
		if found.Partitions > 0 {
			return hint.Errorf("run it again", "topic %q exists, and did not when the tables were read", t.name)
		}
	}
	return nil
}

// record adds a record to the comparison with the outbox rows. A record that cannot be an event of this database is
// only counted, as foreign.
func (w *run) record(k *broker.Stored) error {
	number, own := w.topicNumbers[k.Topic]
	if !own {
		number = w.topicNumbers[k.Place().Topic]
	}
	t := w.comparison.topics[number]
	if int(k.Partition) >= len(t.partitions) {
		return morePartitions(k.Topic)
	}
	if !w.content.namer.Ours(&k.Message) {
		t.counts.Foreign++
		return nil
	}
	sums := w.content.hash(&k.Message)
	r := record{
		id:        w.content.identity(k.Topic, k.ID()),
		table:     w.content.namer.Table(&k.Message),
		topic:     number,
		partition: k.Partition,
		offset:    k.Offset,
		content:   sums.content,
		key:       sums.key,
		parts:     sums.parts,
		fullCount: w.fullCount(k, len(t.partitions)),
	}
	for _, h := range k.Headers {
		switch h.Key {
		case event.HeaderReplay:
			r.replayed = true
			r.retried = string(h.Value) == deadletter.ReplayID
		case event.HeaderSource:
			r.repaired = string(h.Value) == event.SourceTable
		case w.o.DB.Kafka.PositionHeader:
			if p, err := event.ParsePosition(string(h.Value)); err == nil {
				r.positioned = true
				r.at = position{
					system:   w.content.text(p.SystemID),
					timeline: p.Timeline,
					commit:   uint64(p.CommitLSN),
					index:    p.Index,
				}
			}
		}
	}
	return w.comparison.record(&r)
}

// fullCount reports whether k must have been published while its topic had all n partitions. That is so if k's key maps
// to k's partition with n partitions, but not with any smaller number.
func (w *run) fullCount(k *broker.Stored, n int) bool {
	if k.Key == nil {
		return false
	}
	for fewer := int(k.Partition) + 1; fewer < n; fewer++ {
		if w.reader.Partition(k.Key, fewer) == k.Partition {
			return false
		}
	}
	return w.reader.Partition(k.Key, n) == k.Partition
}
