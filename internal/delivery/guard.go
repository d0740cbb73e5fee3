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
	"github.com/walferry/walferry/internal/spill"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/route"
	"github.com/walferry/walferry/sink"
)

// Standing is where an event stands beside the value that its key has in a compacted topic.
type Standing uint8

// The standings of an event.
const (
	Newer     Standing = iota // no later event of its key was delivered, or its topic is not compacted
	Last                      // it is the last record of its key
	Older                     // a later event of its key was delivered
	Undecided                 // its key has another record, and nothing tells which is later
	Vanished                  // its key has no record, but may have had one
	Unordered                 // its key has other events, and their order is not known because rows were updated
)

// Guard keeps commands that publish past events from giving a key of a compacted topic an older value. It compares an event with the last record of
// its key, and with the rows of that key, because compaction removes tombstones too. For other topics it reads nothing. It is not safe for concurrent use.
type Guard struct {
	DB   database.DB
	Book *Book // if nil, the Guard opens one
	Say  func(string)
	// Before, if not nil, is called before the Guard reads a compacted topic.
	Before func(context.Context) error
	// Tail, if not nil, says that the bridge has published events in the state Waiting only in order, and none with a time before this.
	Tail *time.Time

	reader broker.Reader
	namer  *Namer
	topics map[string]*guarded
	ends   broker.Offsets // from before the rows were read, and then of what was read
	rows   *rowIndex
}

// guarded is what a Guard knows of a topic.
type guarded struct {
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
func (g *Guard) topic(ctx context.Context, name string) (t *guarded, err error) {
	if g.topics == nil {
		if g.reader, err = g.DB.NewReader(ctx, broker.Patience{Timeout: time.Minute}); err != nil {
			return nil, err
		}
		g.topics, g.namer = map[string]*guarded{}, NewNamer(g.DB)
	}
	if t = g.topics[name]; t != nil {
		return t, nil
	}
	t = &guarded{}
	if g.reader != nil {
		if t.Topic, err = g.reader.Describe(ctx, name); err != nil {
			if class, _, _ := g.DB.Classify(err); class != sink.Fatal { // the sink reports a topic that is forbidden
				return nil, err
			}
		}
	}
	t.Compacted, g.topics[name] = t.Compacted && !t.Assumed, t
	return t, nil
}

// Guards reports whether a topic is known to be compacted.
func (g *Guard) Guards(ctx context.Context, topic string) (bool, error) {
	t, err := g.topic(ctx, topic)
	if err != nil {
		return false, err
	}
	if t.Assumed && !t.warned && g.Say != nil {
		t.warned = true
		g.Say(fmt.Sprintf("warning: if topic %s is compacted, a key may get an older value. To let walferry prevent that, grant it DESCRIBE_CONFIGS and READ there", topic))
	}
	return t.Compacted, nil
}

// Judge returns the standing of ev, whose message is m and whose state is known.
func (g *Guard) Judge(ctx context.Context, ev *decode.Event, m *route.Message, known State) (Standing, error) {
	t, err := g.topic(ctx, m.Topic)
	if err != nil || !t.Compacted || m.Key == nil {
		return Newer, err
	}
	if err := g.read(ctx, m.Topic, t); err != nil {
		return Newer, err
	}
	e := evidence{ev: ev, known: known, own: g.names(m), expires: t.Expires, index: g.rows.index, ownTimes: g.rows.ownTimes, updated: g.rows.updated[m.Topic] != ""}
	var until time.Time
	until, e.thinned = g.reader.Thinned(m.Topic)
	e.inOrder = g.Tail != nil && known == Waiting && g.rows.byXID && (!e.thinned || until.Before(*g.Tail))
	key := keyOf(m)
	if e.last, err = first[lastRecord](t.records, key); err != nil {
		return Newer, err
	}
	err = g.rows.look(key, &e)
	return e.standing(), err
}

// NeverHad reports whether a compacted topic certainly never had a record with the key of m, for example because it was created again.
func (g *Guard) NeverHad(ctx context.Context, m *route.Message) (bool, error) {
	t, err := g.topic(ctx, m.Topic)
	if err != nil || !t.Compacted || m.Key == nil {
		return false, err
	}
	if err := g.read(ctx, m.Topic, t); err != nil {
		return false, err
	}
	if _, thinned := g.reader.Thinned(m.Topic); thinned {
		return false, nil
	}
	last, err := first[lastRecord](t.records, keyOf(m))
	return last == nil && err == nil, err
}

// WhyUnordered explains the standing Unordered in a topic, and says what helps.
func (g *Guard) WhyUnordered(topic string) string {
	return cmp.Or(g.rows.updated[topic], "its topic is compacted, and ALTER TABLE has rewritten several rows of its key, so the newest value is not known. "+
		"Set outbox.order_column, or delete the older rows")
}

func keyOf(m *route.Message) Digest { return digest([]byte(m.Topic), m.Key) }

// names are two ways to find the row of a record. If the configuration has changed, only the second does.
type names struct{ Identity, ID Digest }

func (g *Guard) names(m *route.Message) names {
	return names{g.namer.Identity(m), Named(m)}
}

// isStreamed reports whether a record is from a running bridge or another writer, and not from a command.
func isStreamed(s *broker.Stored) bool {
	_, replayed := s.Header(event.HeaderReplay)
	_, fromTable := s.Header(event.HeaderSource)
	return !replayed && !fromTable
}

// read indexes the records of a topic once, and before the first topic the rows.
func (g *Guard) read(ctx context.Context, name string, t *guarded) (err error) {
	if t.records != nil {
		return nil
	}
	if g.Before != nil {
		if err := g.Before(ctx); err != nil {
			return err
		}
	}
	if g.rows == nil {
		if g.ends, err = g.reader.Ends(ctx, g.DB.TopicPatterns()); err != nil {
			return err
		}
		err := table.Retry(func() error { return g.readRows(ctx) })
		if err != nil && !errors.Is(err, table.ErrForbidden) { // then only the topics are evidence
			return err
		}
	}
	t.records = newTable[lastRecord]()
	return g.reader.Read(ctx, broker.Range{Topics: []string{name}}, func(s *broker.Stored) error {
		r := lastRecord{NotOffset: ^uint64(s.Offset), Time: s.Time.UnixMilli(), Streamed: isStreamed(s), Fresh: s.Offset >= g.ends[s.Place()]}
		if g.namer.Ours(&s.Message) {
			r.Names = g.names(&s.Message)
		}
		if at, ok := s.Position(cmp.Or(g.DB.Kafka.PositionHeader, event.HeaderPosition)); ok {
			r.Cluster, r.Timeline, r.Commit, r.Index = digest([]byte(at.SystemID)), at.Timeline, at.CommitLSN, at.Index
		}
		g.ends[s.Place()] = max(g.ends[s.Place()], s.Offset+1)
		return put(t.records, keyOf(&s.Message), &r)
	})
}

// Close closes the connections, and removes the temporary files. If the Guard is used again, it reads everything again.
func (g *Guard) Close() {
	for _, t := range g.topics {
		if t.records != nil {
			t.records.Close()
		}
	}
	if g.rows != nil {
		g.rows.Close()
	}
	if g.reader != nil {
		g.reader.Close()
	}
	g.topics, g.rows, g.reader = nil, nil, nil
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
