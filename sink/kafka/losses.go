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

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/kafka"
)

// Loss is a range of offsets that the brokers acknowledged and then lost. Either the disk of the only replica failed, or an out-of-sync replica
// became leader. A loss is detected when a partition ends before its last acknowledged event. Idempotence does not reveal it: an empty
// partition has forgotten the producer too, and accepts any sequence number.
type Loss struct {
	Topic     string
	Partition int32
	From, To  int64 // the lost offsets are [From, To)
	// Last is the position of the last acknowledged event of the topic, zero if it is not known.
	Last event.Position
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

// Losses returns the ranges of acknowledged offsets that were found to be lost since the last call.
func (t *Topics) Losses() []Loss {
	t.mu.Lock()
	defer t.mu.Unlock()
	losses := t.losses
	t.losses = nil
	return losses
}

// savedEnds is the JSON form of the acknowledged end offsets of a topic's partitions.
type savedEnds struct {
	ID   string  `json:"id,omitempty"`
	Next []int64 `json:"next"`
	Last string  `json:"last"` // the event.Position of the last acknowledged event
}

// Ends returns the acknowledged end offsets of each topic's partitions, encoded as JSON for RestoreEnds.
func (t *Topics) Ends() map[string][]byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	values := map[string][]byte{}
	for name, ends := range t.byName {
		if len(ends.next) > 0 {
			values[name], _ = json.Marshal(savedEnds{ends.id, ends.next, ends.last.String()}) // cannot fail for this type
		}
	}
	return values
}

// RestoreEnds loads a topic's acknowledged end offsets from a value that Ends returned, possibly in another process. It ignores a value that is
// malformed, or not newer than the offsets in memory.
func (t *Topics) RestoreEnds(name string, value []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var saved savedEnds
	if json.Unmarshal(value, &saved) != nil {
		return
	}
	last, _ := event.ParsePosition(saved.Last) // zero if the event was read from the outbox table instead of the WAL
	known := t.byName[name]
	if known != nil && cmp.Or(cmp.Compare(last.Timeline, known.last.Timeline), cmp.Compare(last.CommitLSN, known.last.CommitLSN)) <= 0 {
		return
	}
	t.byName[name] = &topic{id: saved.ID, used: known != nil && known.used, next: saved.Next, last: last}
}

// certainAfter is how long a broker that was paused may take to learn that it is no longer the leader. Until then it answers with an
// end offset that is too low.
const certainAfter = 10 * time.Second

// FindLosses compares the partitions' end offsets with the acknowledged offsets, and records any lost ranges in Config.Topics. It is needed for idle
// partitions; on active ones, the next acknowledgement reveals a loss.
func (k *Sink) FindLosses(ctx context.Context) error {
	known := k.cfg.Topics.ends() // both lookups use this snapshot: a broker that is paused later cannot report end offsets below it
	first, err := k.lowerEnds(ctx, known)
	if err != nil || len(first) == 0 {
		return err
	}
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(certainAfter):
	}
	again, err := k.lowerEnds(ctx, known)
	k.cfg.Topics.lost(again)
	return err
}

// ends returns a copy of the acknowledged end offsets of all topics.
func (t *Topics) ends() map[string]topic {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := map[string]topic{}
	for name, ends := range t.byName {
		all[name] = topic{id: ends.id, next: slices.Clone(ends.next)}
	}
	return all
}

// lowerEnds returns a Loss for each partition whose end offset on the broker is lower than the acknowledged end offset in known.
func (k *Sink) lowerEnds(ctx context.Context, known map[string]topic) (losses []Loss, err error) {
	if len(known) == 0 { // given no names, kadm would list all topics
		return nil, nil
	}
	admin, names := kadm.NewClient(k.client), slices.Collect(maps.Keys(known))
	topics, err := admin.ListTopics(ctx, names...)
	if err != nil {
		return nil, fmt.Errorf("look up topics: %w", err)
	}
	ends, err := admin.ListEndOffsets(ctx, names...)
	if err != nil {
		return nil, fmt.Errorf("look up the ends of topics: %w", err)
	}
	ends.Each(func(o kadm.ListedOffset) {
		t := known[o.Topic]
		same := t.id == "" || t.id == topics[o.Topic].ID.String()
		if o.Err == nil && same && int(o.Partition) < len(t.next) && o.Offset < t.next[o.Partition] {
			losses = append(losses, Loss{Topic: o.Topic, Partition: o.Partition, From: o.Offset, To: t.next[o.Partition]})
		}
	})
	return losses, nil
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
	client, err := kafka.NewClient(ctx, append(slices.Clone(k.cfg.Client), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
		topic: {partition: kgo.NewOffset().At(max(0, offset-near))},
	}))...)
	if err != nil {
		return last
	}
	defer client.Close()
	client.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
		text, _ := kafka.Header(r, k.cfg.Route.PositionHeader)
		if p, err := event.ParsePosition(string(text)); err == nil && r.Offset < offset {
			last = p
		}
	})
	return last
}
