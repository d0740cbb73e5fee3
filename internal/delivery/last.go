package delivery

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/lib/tally"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/route"
	"github.com/walferry/walferry/sink"
)

// Recency is where an event stands beside the value that its key has in a compacted topic.
type Recency uint8

// The standings of an event.
const (
	Newer     Recency = iota // no later event of its key was delivered, or its topic is not compacted
	Last                     // it is the last record of its key
	Older                    // a later event of its key was delivered
	Undecided                // its key has another record, and nothing tells which is later
	Vanished                 // its key has no record, but may have had one
	Unordered                // its key has other events, and their order is not known because rows were updated
)

// LastValues keeps commands that publish past events from giving a key of a compacted topic an older value. It compares an event with the last record of
// its key, and with the rows of that key, because compaction removes tombstones too. For other topics it reads nothing. It is not safe for concurrent use.
type LastValues struct {
	DB   database.DB
	Book *Book // if nil, it opens one
	Say  func(string)
	// Before, if not nil, is called before it reads a compacted topic.
	Before func(context.Context) error
	// Tail, if not nil, says that the bridge has published events in the state Waiting only in order, and none with a time before this.
	Tail *time.Time

	reader broker.Reader
	namer  *Namer
	topics map[string]*compactedTopic
	ends   broker.Offsets // from before the rows were read, and then of what was read
	rows   *rowIndex
}

// compactedTopic is what LastValues knows of a topic.
type compactedTopic struct {
	broker.Topic
	records *spill.Table // a lastRecord for each record, by key; nil until the topic is read
	warned  bool
}

// lastRecord describes a record. The latest one of a key sorts first.
type lastRecord struct {
	NotOffset uint64
	Names     names
	Time      int64 // Unix milliseconds
	Cluster   Digest
	Timeline  uint32
	Commit    event.LSN // 0 if it has no position
	Index     uint64
	Streamed  bool // the bridge has sent it
	Fresh     bool // it may be newer than the rows that were read
}

// topic describes a topic. A broker that cannot be read back compacts nothing.
func (v *LastValues) topic(ctx context.Context, name string) (t *compactedTopic, err error) {
	if v.topics == nil {
		if v.reader, err = v.DB.NewReader(ctx, broker.Patience{Timeout: time.Minute}); err != nil {
			return nil, err
		}
		v.topics, v.namer = map[string]*compactedTopic{}, NewNamer(v.DB)
	}
	t = v.topics[name]
	if t != nil {
		return t, nil
	}
	t = &compactedTopic{}
	if v.reader != nil {
		if t.Topic, err = v.reader.Describe(ctx, name); err != nil {
			if class, _, _ := v.DB.Classify(err); class != sink.Fatal { // the sink reports a topic that is forbidden
				return nil, err
			}
		}
	}
	t.Compacted = t.Compacted && !t.Assumed
	if len(v.topics) < tally.MaxTopics || v.reader != nil && !v.DB.Broker.Traits().Sequenced { // only Kafka is asked about each topic
		v.topics[name] = t
	}
	return t, nil
}

// Compacts reports whether a topic is known to be compacted.
func (v *LastValues) Compacts(ctx context.Context, topic string) (bool, error) {
	t, err := v.topic(ctx, topic)
	if err != nil {
		return false, err
	}
	if t.Assumed && !t.warned && v.Say != nil {
		t.warned = true
		v.Say(fmt.Sprintf("warning: if topic %s is compacted, a key may get an older value. To let walferry prevent that, grant it DESCRIBE_CONFIGS and READ there", topic))
	}
	return t.Compacted, nil
}

// Judge returns the recency of ev, whose message is m and whose state is known.
func (v *LastValues) Judge(ctx context.Context, ev *decode.Event, m *route.Message, known State) (Recency, error) {
	t, err := v.topic(ctx, m.Topic)
	if err != nil || !t.Compacted || m.Key == nil {
		return Newer, err
	}
	if err := v.read(ctx, m.Topic, t); err != nil {
		return Newer, err
	}
	e := evidence{ev: ev, known: known, own: v.names(m), expires: t.Expires, index: v.rows.index, ownTimes: v.rows.ownTimes, updated: v.rows.updated[m.Topic] != ""}
	var until time.Time
	until, e.thinned = v.reader.Thinned(m.Topic)
	e.inOrder = v.Tail != nil && known == Waiting && v.rows.byXID && (!e.thinned || until.Before(*v.Tail))
	key := keyOf(m)
	if e.last, err = first[lastRecord](t.records, key); err != nil {
		return Newer, err
	}
	err = v.rows.look(key, &e)
	return e.recency(), err
}

// NeverHad reports whether a compacted topic certainly never had a record with the key of m, for example because it was created again.
func (v *LastValues) NeverHad(ctx context.Context, m *route.Message) (bool, error) {
	t, err := v.topic(ctx, m.Topic)
	if err != nil || !t.Compacted || m.Key == nil {
		return false, err
	}
	if err := v.read(ctx, m.Topic, t); err != nil {
		return false, err
	}
	if _, thinned := v.reader.Thinned(m.Topic); thinned {
		return false, nil
	}
	last, err := first[lastRecord](t.records, keyOf(m))
	return last == nil && err == nil, err
}

// WhyUnordered explains the recency Unordered in a topic, and says what helps.
func (v *LastValues) WhyUnordered(topic string) string {
	return cmp.Or(v.rows.updated[topic], "its topic is compacted, and ALTER TABLE has rewritten several rows of its key, so the newest value is not known. "+
		"Set outbox.order_column, or delete the older rows")
}

func keyOf(m *route.Message) Digest { return digest([]byte(m.Topic), m.Key) }

// names are two ways to find the row of a record. If the configuration has changed, only the second does.
type names struct{ Identity, ID Digest }

func (v *LastValues) names(m *route.Message) names {
	return names{v.namer.Identity(m), Named(m)}
}

// isStreamed reports whether a record is from a running bridge or another writer, and not from a command.
func isStreamed(s *broker.Stored) bool {
	_, replayed := s.Header(event.HeaderReplay)
	_, fromTable := s.Header(event.HeaderSource)
	return !replayed && !fromTable
}

// read indexes the records of a topic once, and before the first topic the rows.
func (v *LastValues) read(ctx context.Context, name string, t *compactedTopic) (err error) {
	if t.records != nil {
		return nil
	}
	if v.Before != nil {
		if err := v.Before(ctx); err != nil {
			return err
		}
	}
	if v.rows == nil {
		if v.ends, err = v.reader.Ends(ctx, v.DB.TopicPatterns()); err != nil {
			return err
		}
		err := table.Retry(func() error { return v.readRows(ctx) })
		if err != nil && !errors.Is(err, table.ErrForbidden) { // then only the topics are evidence
			return err
		}
	}
	t.records = newTable[lastRecord]()
	return v.reader.Read(ctx, broker.Range{Topics: []string{name}}, func(s *broker.Stored) error {
		r := lastRecord{NotOffset: ^uint64(s.Offset), Time: s.Time.UnixMilli(), Streamed: isStreamed(s), Fresh: s.Offset >= v.ends[s.Place()]}
		if v.namer.Ours(&s.Message) {
			r.Names = v.names(&s.Message)
		}
		if at, ok := s.Position(cmp.Or(v.DB.Kafka.PositionHeader, event.HeaderPosition)); ok {
			r.Cluster, r.Timeline, r.Commit, r.Index = digest([]byte(at.SystemID)), at.Timeline, at.CommitLSN, at.Index
		}
		v.ends[s.Place()] = max(v.ends[s.Place()], s.Offset+1)
		return put(t.records, keyOf(&s.Message), &r)
	})
}

// Close closes the connections, and removes the temporary files. If it is used again, it reads everything again.
func (v *LastValues) Close() {
	for _, t := range v.topics {
		if t.records != nil {
			t.records.Close()
		}
	}
	if v.rows != nil {
		v.rows.Close()
	}
	if v.reader != nil {
		v.reader.Close()
	}
	v.topics, v.rows, v.reader = nil, nil, nil
}

// newTable returns a table with values of the fixed-size type T under digests.
func newTable[T any]() *spill.Table {
	return spill.NewTable(len(Digest{})+binary.Size(new(T)), len(Digest{}))
}

func put[T any](t *spill.Table, key Digest, value *T) error {
	record, err := binary.Append(key[:], binary.BigEndian, value)
	if err != nil {
		return err
	}
	return t.Add(record)
}

// first returns the lowest value of a key, or nil.
func first[T any](t *spill.Table, key Digest) (*T, error) {
	b, err := t.First(key[:])
	if b == nil {
		return nil, err
	}
	value := new(T)
	_, err = binary.Decode(b, binary.BigEndian, value)
	return value, err
}
