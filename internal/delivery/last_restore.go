package delivery

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/spill"
)

// restoreID is the value of event.HeaderReplay in the records that Restore repeats.
const restoreID = "restored"

// Restore must be called when the events that were judged are acknowledged. The bridge may have published a newer value of a key after its topic
// was read, and before the command's event arrived. Restore finds such records, and appends them once more.
func (v *LastValues) Restore(ctx context.Context) error {
	for name, t := range v.topics {
		for again := t.records != nil; again; { // the bridge may overtake a repeated record too
			since := broker.Range{Topics: []string{name}, From: maps.Clone(v.ends)}
			hidden, err := v.overwritten(ctx, since)
			again = len(hidden) > 0
			if err == nil && again {
				err = v.reader.Read(ctx, since, func(s *broker.Stored) error {
					if !hidden[[2]int64{int64(s.Partition), s.Offset}] {
						return nil
					}
					s.Add(event.HeaderReplay, []byte(restoreID))
					return v.reader.Repeat(ctx, s)
				})
			}
			if err != nil {
				return fmt.Errorf("check that the keys of topic %q have their newest values: %w", name, err)
			}
		}
	}
	return nil
}

// overwritten returns partition and offset of each key's last streamed record in a range, if a command's record follows it.
func (v *LastValues) overwritten(ctx context.Context, r broker.Range) (map[[2]int64]bool, error) {
	var entry struct {
		Key       Digest
		Partition int32
		NotOffset uint64
		Streamed  bool
	}
	records := spill.New("", binary.Size(entry), 2<<20)
	defer func() { _ = records.Close() }() // it holds only temporary data
	err := v.reader.Read(ctx, r, func(s *broker.Stored) error {
		v.ends[s.Place()] = s.Offset + 1
		entry.Key, entry.Partition, entry.NotOffset, entry.Streamed = keyOf(&s.Message), s.Partition, ^uint64(s.Offset), isStreamed(s)
		b, _ := binary.Append(nil, binary.BigEndian, &entry) // the type has a fixed size
		return records.Add(b)
	})
	if err != nil {
		return nil, err
	}
	hidden, covered := map[[2]int64]bool{}, false
	entry.Key = Digest{}
	for b, err := range records.Sorted() {
		if err != nil {
			return nil, err
		}
		later := entry
		_, _ = binary.Decode(b, binary.BigEndian, &entry) // b has its size
		if entry.Key != later.Key || entry.Partition != later.Partition {
			covered = !entry.Streamed
		} else if covered && entry.Streamed {
			hidden[[2]int64{int64(entry.Partition), int64(^entry.NotOffset)}], covered = true, false
		}
	}
	return hidden, nil
}
