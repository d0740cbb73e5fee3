package kafka

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// Loss is a range of offsets that the brokers acknowledged and then lost. The disk of the only replica failed, an out-of-sync replica
// became leader, or the topic was deleted. A loss is detected when a partition ends before its last acknowledged event, or its topic has another ID
// or none. Idempotence does not reveal it: an empty partition has forgotten the producer too, and accepts any sequence number.
type Loss struct {
	Topic     string
	Partition int32
	From, To  int64 // the lost offsets are [From, To)
	// Last is the position of the last acknowledged event of the topic, zero if it is not known.
	Last event.Position
	// DeletedID is the ID that the topic had, if it was deleted. From then on, it is also a part of the result of Topics.Ends.
	DeletedID string
}

// acknowledged stores the offset of an acknowledged Kafka record. Calls come in partition order, so a reused offset means the brokers lost data.
func (t *Topics) acknowledged(r *record) {
	if r.Offset < 0 { // the broker did not report an offset
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	ends := r.topic
	if missing := int(r.Partition) + 1 - len(ends.next); missing > 0 {
		ends.next = append(ends.next, make([]int64, missing)...)
	}
	if next := ends.next[r.Partition]; r.Offset < next {
		t.lose(Loss{Topic: r.Topic, Partition: r.Partition, From: r.Offset, To: next}, ends)
	}
	ends.next[r.Partition] = r.Offset + 1
	ends.last = r.position
	if !ends.hasAcknowledged.Load() {
		ends.hasAcknowledged.Store(true)
	}
}

// lose records a range of lost offsets, rewinds the partition's expected end, and signals t.Found. The caller must hold t.mu.
func (t *Topics) lose(l Loss, ends *topic) {
	l.Last = ends.last
	t.losses = append(t.losses, l)
	ends.next[l.Partition] = l.From
	select {
	case t.Found <- struct{}{}:
	default:
	}
}

// replace records that a topic has another ID now, or none, and so has lost all acknowledged offsets. The caller must hold t.mu.
func (t *Topics) replace(name string, ends *topic, id string) {
	if ends.id != "" && ends.saved().HasEvents() {
		ends.remember(ends.id)
	}
	for partition, next := range ends.next {
		if next > 0 {
			t.lose(Loss{Topic: name, Partition: int32(partition), To: next, DeletedID: ends.id}, ends)
		}
	}
	ends.id = id
	ends.hasAcknowledged.Store(false)
}

// remember adds to the former IDs of the topic.
func (t *topic) remember(ids ...string) {
	t.former = slices.Compact(slices.Sorted(slices.Values(slices.Concat(t.former, ids))))
}

// Losses returns the ranges of acknowledged offsets that were found to be lost since the last call.
func (t *Topics) Losses() []Loss {
	t.mu.Lock()
	defer t.mu.Unlock()
	losses := t.losses
	t.losses = nil
	return losses
}

func (t *topic) saved() *kafkaclient.SavedEnds {
	return &kafkaclient.SavedEnds{ID: t.id, Next: t.next, Last: t.last.String(), Former: t.former}
}

// Ends returns the acknowledged end offsets of each topic's partitions, encoded as JSON for RestoreEnds.
func (t *Topics) Ends() map[string][]byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	values := map[string][]byte{}
	for name, ends := range t.byName {
		if len(ends.next) > 0 {
			values[name], _ = json.Marshal(ends.saved()) // cannot fail for this type
		}
	}
	return values
}

// RestoreEnds loads a topic's acknowledged end offsets from a value that Ends returned, possibly in another process. It ignores a value that is
// malformed, or not newer than the offsets in memory. The value must come from durable storage: a sink may create a
// deleted topic again if the value has its ID.
func (t *Topics) RestoreEnds(name string, value []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var saved kafkaclient.SavedEnds
	if json.Unmarshal(value, &saved) != nil {
		return
	}
	last, _ := event.ParsePosition(saved.Last) // zero if the event was read from the outbox table instead of the WAL
	known := t.byName[name]
	if known == nil || known.isBefore(&saved, last) {
		known = cmp.Or(known, &topic{})
		t.byName[name] = &topic{id: saved.ID, usage: known.usage, next: saved.Next, last: last, former: known.former}
	}
	known = t.byName[name]
	known.remember(saved.Former...)
	isPresent := saved.ID != "" && saved.ID == known.usedID && saved.HasEvents()
	known.stored = isPresent || slices.Contains(saved.Former, known.usedID)
}

// isBefore reports whether saved, whose last event is at last, is newer than t.
func (t *topic) isBefore(saved *kafkaclient.SavedEnds, last event.Position) bool {
	if saved.ID != t.id {
		return slices.Contains(saved.Former, t.id) || saved.HasEvents() && !slices.Contains(t.former, saved.ID)
	}
	return cmp.Or(cmp.Compare(last.Timeline, t.last.Timeline), cmp.Compare(last.CommitLSN, t.last.CommitLSN)) > 0
}

// certainAfter is how long a broker that was paused may take to learn that it is no longer the leader, or that a topic was created. Until then
// it answers with an end offset that is too low, or without the topic.
const certainAfter = 10 * time.Second

// FindLosses compares the topics' IDs and end offsets with what they have acknowledged, and records any lost ranges in Config.Topics. It is needed for
// idle partitions; on active ones, the next acknowledgement reveals a loss.
func (k *Sink) FindLosses(ctx context.Context) error {
	known := k.cfg.Topics.ends() // both lookups use this snapshot: a broker that is paused later cannot report end offsets below it
	replaced, lower, err := k.compare(ctx, known)
	if len(replaced)+len(lower) == 0 {
		return err
	}
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(certainAfter):
	}
	again, lower, err := k.compare(ctx, known)
	for name, id := range again {
		if _, twice := replaced[name]; twice {
			k.cfg.Topics.replaced(name, known[name].id, id)
		}
	}
	k.cfg.Topics.lost(lower)
	return err
}

// topicEnds is a copy of a topic's ID and acknowledged end offsets.
type topicEnds struct {
	id   string
	next []int64
}

// ends returns a copy of the acknowledged end offsets of all topics that have any.
func (t *Topics) ends() map[string]topicEnds {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := map[string]topicEnds{}
	for name, ends := range t.byName {
		if ends.saved().HasEvents() {
			all[name] = topicEnds{id: ends.id, next: slices.Clone(ends.next)}
		}
	}
	return all
}

// compare returns the present ID of each topic in known that was deleted, or "" if it has none. For the other topics, it returns a Loss for each
// partition whose end offset on the broker is lower than the acknowledged one. replaced is valid even with an error.
func (k *Sink) compare(ctx context.Context, known map[string]topicEnds) (replaced map[string]string, lower []Loss, err error) {
	ids, err := kafkaclient.TopicIDs(ctx, k.client, slices.Collect(maps.Keys(known)))
	replaced = map[string]string{}
	var same []string
	for name, id := range ids {
		switch was := known[name].id; {
		case id == kafkaclient.NoTopic:
			replaced[name] = ""
		case id != was && id != "" && was != "":
			replaced[name] = id
		default:
			same = append(same, name)
		}
	}
	if len(same) == 0 { // given no names, kadm would list all topics
		return replaced, nil, err
	}
	ends, err := kadm.NewClient(k.client).ListEndOffsets(ctx, same...)
	if err != nil {
		return replaced, nil, fmt.Errorf("look up the ends of topics: %w", err)
	}
	ends.Each(func(o kadm.ListedOffset) {
		if t := known[o.Topic]; o.Err == nil && int(o.Partition) < len(t.next) && o.Offset < t.next[o.Partition] {
			lower = append(lower, Loss{Topic: o.Topic, Partition: o.Partition, From: o.Offset, To: t.next[o.Partition]})
		}
	})
	return replaced, lower, nil
}

// replaced records that the topic with the ID was is deleted, unless that is known by now.
func (t *Topics) replaced(name, was, id string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if ends := t.byName[name]; ends != nil && ends.id == was {
		t.replace(name, ends, id)
	}
}

// lost records the given ranges of lost offsets. It skips a partition whose acknowledged end has moved since the check, as that result is stale.
func (t *Topics) lost(losses []Loss) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range losses {
		if ends := t.byName[l.Topic]; ends != nil && int(l.Partition) < len(ends.next) && ends.next[l.Partition] == l.To {
			t.lose(l, ends)
		}
	}
}

// EventBefore returns the position of the last event before the given offset in a partition. It returns zero if the Kafka records have no position
// header, or if the client is not authorized to read them.
func (k *Sink) EventBefore(ctx context.Context, topic string, partition int32, offset int64) (last event.Position) {
	const near = 16 // how many offsets to look back; more than one, because transaction markers occupy offsets too
	if offset == 0 {
		return last
	}
	client, err := kafkaclient.NewClient(ctx, append(slices.Clone(k.cfg.Client), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
		topic: {partition: kgo.NewOffset().At(max(0, offset-near))},
	}))...)
	if err != nil {
		return last
	}
	defer client.Close()
	client.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
		text, _ := kafkaclient.Header(r, k.cfg.Route.PositionHeader)
		if p, err := event.ParsePosition(string(text)); err == nil && r.Offset < offset {
			last = p
		}
	})
	return last
}
