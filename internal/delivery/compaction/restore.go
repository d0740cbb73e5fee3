package compaction

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/spill"
)

// restoreID is the value of event.HeaderReplay in the records that Restore
// repeats.
const restoreID = "restored"

// Restore repairs a race with the running bridge. The bridge may have published
// a newer value of a key after the topic was read, and before the command's own
// event arrived. Restore finds such records, and appends them once more. Call
// it when the command's events are acknowledged.
func (v *LastValues) Restore(ctx context.Context) error {
	for name, t := range v.topics {
		if t.records == nil {
			continue
		}
		if err := v.restoreTopic(ctx, name); err != nil {
			return fmt.Errorf("check that the keys of topic %q have their newest values: %w", name, err)
		}
	}
	return nil
}

// restoreTopic repeats the overwritten records of a topic until there are none.
// One round is not enough, because a repeated record may overwrite an even
// newer value.
func (v *LastValues) restoreTopic(ctx context.Context, name string) error {
	for {
		unread := broker.Range{Topics: []string{name}, From: maps.Clone(v.ends)}
		overwritten, err := v.overwritten(ctx, unread)
		if err != nil || len(overwritten) == 0 {
			return err
		}
		err = v.reader.Read(ctx, unread, func(s *broker.Stored) error {
			if !overwritten[recordPlace{partition: s.Partition, offset: s.Offset}] {
				return nil
			}
			s.Add(event.HeaderReplay, []byte(restoreID))
			return v.reader.Repeat(ctx, s)
		})
		if err != nil {
			return err
		}
	}
}

// recordPlace identifies a record in its topic.
type recordPlace struct {
	partition int32
	offset    int64
}

// overwritten returns partition and offset of each key's last streamed record
// in a range, if a command's record follows it.
func (v *LastValues) overwritten(ctx context.Context, r broker.Range) (map[recordPlace]bool, error) {
	var entry struct {
		Key       delivery.Digest
		Partition int32
		NotOffset uint64
		Streamed  bool
	}
	records := spill.New("", binary.Size(entry), 2<<20)
	defer func() { _ = records.Close() }() // it holds only temporary data
	err := v.reader.Read(ctx, r, func(s *broker.Stored) error {
		v.ends[s.Place()] = s.Offset + 1
		entry.Key = keyOf(&s.Message)
		entry.Partition = s.Partition
		entry.NotOffset = ^uint64(s.Offset)
		entry.Streamed = isStreamed(s)
		b, _ := binary.Append(nil, binary.BigEndian, &entry) // the type has a fixed size
		return records.Add(b)
	})
	if err != nil {
		return nil, err
	}
	// The records of each key come newest first. If the newest is from a
	// command, the next streamed one is wanted.
	overwritten := map[recordPlace]bool{}
	searching := false
	entry.Key = delivery.Digest{}
	for b, err := range records.Sorted() {
		if err != nil {
			return nil, err
		}
		later := entry
		_, _ = binary.Decode(b, binary.BigEndian, &entry) // b has its size
		if entry.Key != later.Key || entry.Partition != later.Partition {
			searching = !entry.Streamed
		} else if searching && entry.Streamed {
			overwritten[recordPlace{partition: entry.Partition, offset: int64(^entry.NotOffset)}] = true
			searching = false
		}
	}
	return overwritten, nil
}
