package broker

import (
	"cmp"
	"context"
	"time"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
)

// Readable is a Broker that keeps what it was given, so that walferry can read it back.
type Readable interface {
	NewReader(ctx context.Context, p Patience) (Reader, error)
	// Acknowledged returns the topics that have acknowledged events according to a stored end. It ignores the ends of other kinds of brokers.
	Acknowledged(name string, end []byte) []Identity
}

// Patience says how long a Reader waits.
type Patience struct {
	Timeout time.Duration // limits each wait for records
	// Say, if not nil, is told when another writer's open transaction holds up the Reader, which then waits without a limit.
	Say func(string)
	// Samples says that most reads end after few records, so that the Reader should fetch little at a time.
	Samples bool
}

// Reader reads the committed records of topics. It is not safe for concurrent use.
type Reader interface {
	Describe(ctx context.Context, topic string) (Topic, error)
	// IDs returns the present Identity.ID, or Deleted, for each name of a topic or an Identity. It leaves out those of which the broker does not tell.
	IDs(ctx context.Context, names []string) (map[string]string, error)
	// Starts returns the first offset that each partition of the topics has not deleted.
	Starts(ctx context.Context, topics []string) (Offsets, error)
	// Ends returns the next offset of each partition of all topics that match a pattern, and that the client may know of.
	// A group may stand for many topics that share their offsets. Until the next Ends, the other methods take its name like that of a topic.
	Ends(ctx context.Context, patterns []string) (Offsets, error)
	// Read visits records up to the present end of each partition, in the order of that partition. A record is valid until visit returns.
	Read(ctx context.Context, r Range, visit func(*Stored) error) error
	// Thinned reports whether a Read has found that records of the topic are gone, and about the time of the newest of them.
	Thinned(topic string) (until time.Time, yes bool)
	// Partition returns where a record with that key goes in a topic with n partitions.
	Partition(key []byte, n int) int32
	// Repeat appends a record to its partition once more, and waits for the acknowledgement.
	Repeat(ctx context.Context, s *Stored) error
	Close()
}

// Topic says how a topic keeps its records.
type Topic struct {
	Partitions int  // 0 if the topic does not exist
	Compacted  bool // a record may be deleted once its key has a later one
	Expires    bool // a record may be deleted for its age, even if it is the last of its key
	Assumed    bool // the client may not read the settings, so Compacted and Expires are assumed
	// Group, if not empty, is a name that stands for this topic and all that are stored with it. A caller that has met too many topics can use it
	// in their place.
	Group string
}

// Partition is a partition of a topic.
type Partition struct {
	Topic  string
	Number int32
}

// Offsets holds an offset for each of some partitions.
type Offsets map[Partition]int64

// Range says what to read.
type Range struct {
	Topics   []string                // they must exist
	Since    time.Time               // start at the first record that is not older
	From     Offsets                 // start no earlier than here
	Progress func(done, total int64) // may be nil; counts offsets
}

// Stored is a record as the broker has it.
type Stored struct {
	route.Message
	Offset int64
	Group  string // not empty if the record was read as part of a group: see Reader.Ends
}

// Place returns the partition of the record.
func (s *Stored) Place() Partition { return Partition{cmp.Or(s.Group, s.Topic), s.Partition} }

// Position returns the position in the header with that name. ok is false if the record has none.
func (s *Stored) Position(header string) (at event.Position, ok bool) {
	text, ok := s.Header(header)
	if !ok {
		return at, false
	}
	at, err := event.ParsePosition(string(text))
	return at, err == nil && at.InWAL()
}
