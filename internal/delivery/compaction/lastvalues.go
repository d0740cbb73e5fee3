package compaction

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/lib/tally"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/sink"
)

// Recency says whether an event is newer or older than the value that its key
// has in a compacted topic.
type Recency uint8

// The values of Recency.
const (
	Newer     Recency = iota // no later event of its key was delivered, or its topic is not compacted
	Last                     // it is the last record of its key
	Older                    // a later event of its key was delivered
	Undecided                // its key has another record, and nothing tells which is later
	Vanished                 // its key has no record, but may have had one
	Unordered                // rows were updated, so the order of its key is not known
)

// LastValues keeps commands that publish past events from giving a key of a
// compacted topic an older value. It compares an event with the last record of
// its key, and with the rows of that key, because compaction removes tombstones
// too. For other topics it reads nothing. It is not safe for concurrent use.
type LastValues struct {
	DB database.DB
	// Evidence tells which rows are delivered. If it is nil, LastValues opens
	// one while it reads the rows.
	Evidence *delivery.Evidence
	// Say, if not nil, gets a warning for each topic whose settings cannot be
	// read.
	Say func(string)
	// Before, if not nil, is called before a compacted topic is read.
	Before func(context.Context) error
	// Tail is set by a recovery, and is nil otherwise. The bridge may have
	// published events after its last checkpoint. Tail says that it has
	// published those in order, and that none of their records has an earlier
	// time.
	Tail *time.Time

	// reader is opened at the first question about a topic. It stays nil if the
	// broker cannot be read back.
	reader broker.Reader
	namer  *delivery.Namer
	// topics caches what is known of each topic, by name. It is nil before the
	// first question and after Close.
	topics map[string]*compactedTopic
	// ends has an offset for each partition. It begins as the end of the
	// partition from before the rows were read, and advances as records are
	// read. Restore continues from there.
	ends broker.Offsets
	// rows is nil until the first compacted topic is read.
	rows *rowIndex
}

// compactedTopic is what LastValues knows of a topic.
type compactedTopic struct {
	broker.Topic
	// records has a lastRecord for each record, under its keyOf. It is nil
	// until the topic is read.
	records *spill.Table
	// warned is true once the user was told that the topic's settings cannot be
	// read.
	warned bool
}

// lastRecord describes a record of a compacted topic. It is sorted by its
// binary form, so NotOffset must be the first field.
type lastRecord struct {
	// NotOffset is the complement of the offset, so that the latest record of a
	// key sorts first.
	NotOffset uint64
	// Digests identify the record's event. They are zero if the record is not
	// from this database.
	Digests eventDigests
	// Time is the record's timestamp, in Unix milliseconds.
	Time int64
	// Cluster, Timeline, Commit and Index are the event's position, with a
	// digest in place of the system identifier. Commit is 0 if the record has
	// no position in the WAL.
	Cluster  delivery.Digest
	Timeline uint32
	Commit   event.LSN
	Index    uint64
	// Streamed is false if a command has published the record: see isStreamed.
	Streamed bool
	// Fresh is true if the record arrived after the reading of the rows began,
	// so that its row may not have been read.
	Fresh bool
}

// topic describes a topic. A broker that cannot be read back compacts nothing.
func (v *LastValues) topic(ctx context.Context, name string) (t *compactedTopic, err error) {
	if v.topics == nil {
		if v.reader, err = v.DB.NewReader(ctx, broker.Patience{Timeout: time.Minute}); err != nil {
			return nil, err
		}
		v.topics = map[string]*compactedTopic{}
		v.namer = delivery.NewNamer(v.DB)
	}
	t = v.topics[name]
	if t != nil {
		return t, nil
	}
	t = &compactedTopic{}
	if v.reader != nil {
		if t.Topic, err = v.reader.Describe(ctx, name); err != nil {
			// The sink reports a topic that is forbidden.
			if class, _, _ := v.DB.Classify(err); class != sink.Fatal {
				return nil, err
			}
		}
	}
	t.Compacted = t.Compacted && !t.Assumed
	// The cache is limited, unless each miss costs a request, as with Kafka.
	missIsCostly := v.reader != nil && !v.DB.Broker.Traits().Sequenced
	if len(v.topics) < tally.MaxTopics || missIsCostly {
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

// Judge says whether ev is newer or older than the value that its key has. m is
// the message of ev, and known is its state so far.
func (v *LastValues) Judge(ctx context.Context, ev *decode.Event, m *route.Message, known delivery.State) (Recency, error) {
	t, err := v.topic(ctx, m.Topic)
	if err != nil || !t.Compacted || m.Key == nil {
		return Newer, err
	}
	if err := v.read(ctx, m.Topic, t); err != nil {
		return Newer, err
	}
	thinnedUntil, thinned := v.reader.Thinned(m.Topic)
	tailIsComplete := v.Tail != nil && (!thinned || thinnedUntil.Before(*v.Tail))
	history := keyHistory{
		event:           ev,
		state:           known,
		digests:         v.digestsOf(m),
		recordsAreGone:  thinned,
		keysExpire:      t.Expires,
		neverStreamed:   tailIsComplete && known == delivery.Waiting && v.rows.byXID,
		orderIsUnknown:  v.rows.updated[m.Topic] != "",
		timesFromColumn: v.rows.ownTimes,
		checkpoints:     v.rows.index,
	}
	key := keyOf(m)
	if history.lastRecord, err = first[lastRecord](t.records, key); err != nil {
		return Newer, err
	}
	err = v.rows.look(key, &history)
	return history.recency(), err
}

// Rule corrects the RepairDecision on a row whose topic may be compacted.
// There, a doubt is no reason to publish: only the last record of the key
// tells. lost is true if the topic never had the event, although it is recorded
// as delivered.
func (v *LastValues) Rule(ctx context.Context, r delivery.RepairDecision, ev *decode.Event, m *route.Message) (_ delivery.RepairDecision, lost bool, _ error) {
	if r.State.Withheld() || r.Settled {
		return r, false, nil
	}
	known := r.State
	if r.InDoubt {
		known = delivery.Unknown
	}
	if compacts, err := v.Compacts(ctx, m.Topic); !compacts {
		return delivery.RepairDecision{State: known}, false, err
	}
	if known == delivery.Delivered {
		lost, err := v.NeverHad(ctx, m)
		return delivery.RepairDecision{State: known.Given(lost)}, lost, err
	}
	recency, err := v.Judge(ctx, ev, m, known)
	switch recency {
	case Newer:
		known = delivery.NeverSent
	case Last:
		known = delivery.Delivered
	case Older:
		known = delivery.Superseded
	default:
		known = delivery.Unknown
	}
	return delivery.RepairDecision{State: known}, false, err
}

// NeverHad reports whether a compacted topic certainly never had a record with
// the key of m, for example because it was created again.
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

func keyOf(m *route.Message) delivery.Digest { return delivery.DigestOf([]byte(m.Topic), m.Key) }

// eventDigests are two ways to find the row of a record. Identity is the result
// of Namer.Identity, and is exact. ID is the result of Named, and still matches
// after the configured format has changed.
type eventDigests struct{ Identity, ID delivery.Digest }

func (v *LastValues) digestsOf(m *route.Message) eventDigests {
	return eventDigests{Identity: v.namer.Identity(m), ID: delivery.Named(m)}
}

// isStreamed reports whether a record is from a running bridge or another
// writer, and not from a command.
func isStreamed(s *broker.Stored) bool {
	_, replayed := s.Header(event.HeaderReplay)
	_, fromTable := s.Header(event.HeaderSource)
	return !replayed && !fromTable
}

// read indexes the records of a topic, unless it has done so. Before the first
// topic, it indexes the rows of the outbox tables.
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
		err := table.Retry(func() (err error) {
			if v.rows != nil { // of the attempt before
				v.rows.Close()
			}
			v.rows, err = v.readRows(ctx)
			return err
		})
		// Without the right to read rows, the records decide.
		if err != nil && !errors.Is(err, table.ErrForbidden) {
			return err
		}
	}
	t.records = newTable[lastRecord]()
	return v.reader.Read(ctx, broker.Range{Topics: []string{name}}, func(s *broker.Stored) error {
		r := lastRecord{
			NotOffset: ^uint64(s.Offset),
			Time:      s.Time.UnixMilli(),
			Streamed:  isStreamed(s),
			Fresh:     s.Offset >= v.ends[s.Place()],
		}
		if v.namer.Ours(&s.Message) {
			r.Digests = v.digestsOf(&s.Message)
		}
		if at, ok := s.Position(cmp.Or(v.DB.Kafka.PositionHeader, event.HeaderPosition)); ok {
			r.Cluster = delivery.DigestOf([]byte(at.SystemID))
			r.Timeline = at.Timeline
			r.Commit = at.CommitLSN
			r.Index = at.Index
		}
		v.ends[s.Place()] = max(v.ends[s.Place()], s.Offset+1)
		return put(t.records, keyOf(&s.Message), &r)
	})
}

// Close closes the connections, and removes the temporary files. If it is used
// again, it reads everything again.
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
	v.topics = nil
	v.rows = nil
	v.reader = nil
}

// newTable returns a table with values of the fixed-size type T under digests.
func newTable[T any]() *spill.Table {
	return spill.NewTable(len(delivery.Digest{})+binary.Size(new(T)), len(delivery.Digest{}))
}

func put[T any](t *spill.Table, key delivery.Digest, value *T) error {
	record, err := binary.Append(key[:], binary.BigEndian, value)
	if err != nil {
		return err
	}
	return t.Add(record)
}

// first returns the lowest value of a key, or nil.
func first[T any](t *spill.Table, key delivery.Digest) (*T, error) {
	b, err := t.First(key[:])
	if b == nil {
		return nil, err
	}
	value := new(T)
	_, err = binary.Decode(b, binary.BigEndian, value)
	return value, err
}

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

// readRows indexes the rows that go to compacted topics. If a table cannot be
// read, it returns the index so far together with the error.
func (v *LastValues) readRows(ctx context.Context) (_ *rowIndex, err error) {
	db := v.DB
	evidence := v.Evidence
	if evidence == nil {
		if evidence, err = delivery.Open(ctx, db, nil); err != nil {
			return nil, err
		}
		defer evidence.Close()
	}
	rows := &rowIndex{Table: newTable[rankedRow](), ownTimes: db.OwnTimes(), updated: map[string]string{}}
	rows.index = evidence.Checkpoints()
	snapshot, resolved, err := db.OpenTables(ctx)
	if err != nil {
		return rows, err
	}
	defer snapshot.Close(ctx)
	queries := evidence.Classify(resolved.Queries())
	router := route.New(db.RouteConfig())
	m := &route.Message{}
	rank := uint64(0)
	proven := withProvenOrder(db, queries)
	rows.byXID = slices.ContainsFunc(proven, func(q table.Query) bool { return snapshot.Order(q) == table.ByXID })
	updated, err := whyUpdated(ctx, snapshot, proven)
	if err != nil {
		return rows, err
	}
	err = snapshot.ReadAll(ctx, queries, func(row *table.Row, broken *table.RowError) error {
		rank++
		if broken != nil || evidence.Ignores(row) {
			return nil
		}
		if compacted, err := v.message(ctx, router, m, &row.Event); !compacted {
			return err
		}
		rows.updated[m.Topic] = cmp.Or(rows.updated[m.Topic], updated[row.Table()])
		s, err := evidence.Row(row)
		if err != nil {
			return err
		}
		rewritten := snapshot.Order(proven[row.Event.Source]) != table.ByColumn && evidence.Rewritten(row)
		ranked := rankedRow{
			Sort:      ^rank,
			Rank:      rank,
			XID:       row.XID,
			Tombstone: m.Value == nil,
			Rewritten: rewritten,
		}
		if s == delivery.LeftOut && evidence.HasOtherStatus(row) {
			return rows.addOtherStatus(v.digestsOf(m), ranked)
		}
		return rows.add(keyOf(m), v.digestsOf(m), s, ranked)
	})
	return rows, err
}

// message fills m if ev goes to a compacted topic. A row that is poison today
// may have been delivered, so it gets its plain key and id.
func (v *LastValues) message(ctx context.Context, router *route.Router, m *route.Message, ev *decode.Event) (compacted bool, _ error) {
	name, _ := router.Topic(ev)
	if name == "" {
		return false, nil
	}
	if t, err := v.topic(ctx, name); err != nil || !t.Compacted {
		return false, err
	}
	err := router.Fill(ctx, m, ev)
	if _, poison := errors.AsType[*route.PoisonError](err); poison {
		*m = route.Message{Topic: name, Value: ev.Payload, Headers: []route.Header{{Key: event.HeaderID, Value: ev.ID}}}
		m.Key, err = router.Key(ev)
	}
	return err == nil, err
}
