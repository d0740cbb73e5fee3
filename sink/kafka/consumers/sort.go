package consumers

import (
	"cmp"
	"encoding/binary"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/spill"
)

// sortMemory is how many bytes of dead letters a replay keeps in memory. The others are in temporary files.
const sortMemory = 4 << 20

// sorter orders dead letters by their origins.
type sorter struct {
	values  *spill.Values
	topics  map[string]uint32 // a number for each original topic
	key     [16]byte          // topic, partition and offset
	encoded []byte
}

func newSorter() *sorter {
	s := &sorter{topics: map[string]uint32{}}
	s.values = spill.NewValues("", len(s.key), sortMemory)
	return s
}

func (s *sorter) close() { _ = s.values.Close() } // the files are deleted already

func (s *sorter) add(letter *kgo.Record) error {
	from := originOf(letter)
	if _, known := s.topics[from.topic]; !known {
		s.topics[from.topic] = uint32(len(s.topics))
	}
	binary.BigEndian.PutUint32(s.key[:], s.topics[from.topic])
	binary.BigEndian.PutUint32(s.key[4:], uint32(from.partition))
	binary.BigEndian.PutUint64(s.key[8:], uint64(from.offset))
	stored := kmsg.Record{Key: letter.Key, Value: letter.Value} // Kafka's encoding keeps nil and empty apart
	for _, h := range letter.Headers {
		stored.Headers = append(stored.Headers, kmsg.Header(h))
	}
	s.encoded = stored.AppendTo(s.encoded[:0])
	if err := s.values.Add(s.key[:], s.encoded); err != nil {
		return hint.Errorf("set TMPDIR to a directory that has room for them", "sort the dead letters: %v", err)
	}
	return nil
}

// each visits key, value and headers of the letters, in order.
func (s *sorter) each(visit func(*kgo.Record) error) error {
	for encoded, err := range s.values.Sorted() {
		var stored kmsg.Record
		if err := cmp.Or(err, stored.ReadFrom(encoded)); err != nil {
			return fmt.Errorf("sort the dead letters: %w", err)
		}
		letter := &kgo.Record{Key: stored.Key, Value: stored.Value}
		for _, h := range stored.Headers {
			letter.Headers = append(letter.Headers, kgo.RecordHeader(h))
		}
		if err := visit(letter); err != nil {
			return err
		}
	}
	return nil
}
