package kafkastate

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/kafka"
	"github.com/walferry/walferry/sink/kafka/checkpointtopic"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// Letters implements state.Letters. A dead letter is open until a tombstone with its key, the event's position, closes it.
type Letters struct {
	Store          Store
	Topic          string
	Database, Slot string // if Database is empty, Scan visits the letters of all databases
	Limit          state.ReadLimit
	Indexes        *Indexes // may be nil
}

// Place implements state.Letters.
func (q Letters) Place() string { return "topic " + q.Topic }

// PlaceID implements state.Letters.
func (q Letters) PlaceID() string { return state.InTopic + q.Topic }

// Writer implements state.Letters.
func (q Letters) Writer() state.LetterWriter { return writer{q} }

// writer sends letters with the sink of the events, so that they share its transaction.
type writer struct{ Letters }

func (w writer) Add(ctx context.Context, beside sink.Sink, l *state.Letter, at time.Time, done func(error)) error {
	out, ok := beside.(*kafka.Sink)
	if !ok {
		return fmt.Errorf("dead letters go to %s, but events do not go to Kafka", w.Place())
	}
	return out.PublishDeadLetter(ctx, w.record(l), &decode.Event{Position: l.Position}, at, done)
}

func (writer) Close() {}

// Retry implements state.Letters. An event and its tombstone are in one Kafka transaction, whatever the bridge's delivery is.
func (q Letters) Retry(ctx context.Context, systemID string, cfg broker.Config) (state.Retry, error) {
	own := q.Store
	own.Key += "/dlq" // the bridge's transactional ID would fence it
	own.Broker.Topics = nil
	store, out, err := own.Transact(ctx, systemID, cfg)
	if err != nil {
		return nil, err
	}
	return &retry{q, store, out}, nil
}

type retry struct {
	letters Letters
	store   *checkpointtopic.Store
	sink    *kafka.Sink
}

func (r *retry) Sink() sink.Sink { return r.sink }

func (r *retry) Resolve(ctx context.Context, l *state.Letter, how state.Outcome) error {
	ignore := func(error) {} // Commit learns of a failure
	return r.sink.PublishDeadLetter(ctx, r.letters.tombstone(l, how), &decode.Event{Position: l.Position}, time.Now(), ignore)
}

func (r *retry) Commit(ctx context.Context) error {
	r.sink.Cut()
	if err := r.store.Write(ctx, nil); err != nil {
		return err
	}
	r.sink.Committed()
	return nil
}

// Close ends an open Kafka transaction, which would make consumers wait. If that fails, the transaction times out.
func (r *retry) Close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Second)
	defer cancel()
	if r.store.Client.AbortBufferedRecords(ctx) == nil {
		_ = r.store.Client.EndTransaction(ctx, kgo.TryAbort)
	}
	r.store.Close()
}

// Kafka deletes only the oldest records of a partition, and all letters are in partition 0. So Purge appends a stub for each closed letter: one
// record that is both the letter and its tombstone. Then it deletes the records before the first one that no stub replaces. Stubs among those are
// appended again first. The topic may be shared, so the letters of another database count as replaced once that has been purged too.

// headerDeleted is on a stub that was written before a deletion. It has two offsets and a number: while partition 0 starts between the offsets,
// that number counts as expired.
const headerDeleted = "deleted"

// headerAdded is on each stub, and has the time of its letter. The stub's own timestamp must be recent, because a broker may refuse an old one.
const headerAdded = "added"

func isStub(r *kgo.Record) bool {
	return header(r, headerSlot) != "" && header(r, headerClosed) != "" && len(r.Value) > 0
}

// MayPurge implements state.PurgeChecker. It first asks for the client's permissions, so that the brokers log no denial.
func (q Letters) MayPurge(ctx context.Context) (bool, error) {
	opts, err := q.Store.Broker.Client()
	if err != nil {
		return false, err
	}
	client, err := kafkaclient.NewClient(ctx, opts...)
	if err != nil {
		return false, err
	}
	defer client.Close()
	request := kmsg.NewPtrMetadataRequest()
	request.IncludeTopicAuthorizedOperations = true
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &q.Topic}}
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return false, fmt.Errorf("look up the permissions on %s: %w", q.Place(), err)
	}
	const needed = 1<<kmsg.ACLOperationWrite | 1<<kmsg.ACLOperationDelete
	if len(response.Topics) != 1 || response.Topics[0].AuthorizedOperations&needed != needed {
		return false, nil
	}
	// This deletes nothing. It fails for a compacted topic, and on brokers that cannot delete records.
	return q.deleteBefore(ctx, client, 0) == nil, ctx.Err()
}

// Purge implements state.Letters.
func (q Letters) Purge(ctx context.Context, stub func(*state.Letter) []byte) (n state.Purged, err error) {
	opts, err := q.Store.Broker.Client()
	if err != nil {
		return n, err
	}
	client, err := kafkaclient.NewClient(ctx, slices.Concat(opts, []kgo.Opt{kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.RecordDeliveryTimeout(timeout)})...)
	if err != nil {
		return n, err
	}
	defer client.Close()
	if err := q.addStubs(ctx, client, stub); err != nil {
		return n, err
	}
	stubs, err := q.indexStubs(ctx)
	if err != nil {
		return n, err
	}
	defer stubs.Close()
	end, n, err := q.replacedUntil(ctx, stubs)
	if err != nil || end == 0 {
		return n, err
	}
	if err := q.moveStubs(ctx, client, stubs, end); err != nil {
		return state.Purged{}, err
	}
	if err := q.deleteBefore(ctx, client, end); err != nil {
		return state.Purged{}, err
	}
	return n, nil
}

// readFirst visits the records of partition 0.
func (q Letters) readFirst(ctx context.Context, visit func(*kgo.Record) error) error {
	return q.withReader(ctx, func(reader *kafkaclient.Reader) error {
		return reader.Read(ctx, []string{q.Topic}, time.Time{}, func(r *kgo.Record) error {
			if r.Partition != 0 {
				return nil
			}
			return visit(r)
		}, func(int64, int64) {})
	})
}

// indexStubs returns the offsets of the stubs of all databases, by name.
func (q Letters) indexStubs(ctx context.Context) (*spill.Table, error) {
	stubs := spill.NewTable(len(letterHash{})+8, len(letterHash{}))
	err := q.readFirst(ctx, func(r *kgo.Record) error {
		if !isStub(r) {
			return nil
		}
		of := letterHashOf(r)
		return stubs.Add(of[:], binary.BigEndian.AppendUint64(nil, ^uint64(r.Offset))) // the last sorts first
	})
	if err != nil {
		stubs.Close()
		return nil, err
	}
	return stubs, nil
}

// lastStub returns the offset of the last stub of the letter that r belongs to, or -1.
func lastStub(stubs *spill.Table, r *kgo.Record) (int64, error) {
	of := letterHashOf(r)
	value, err := stubs.First(of[:])
	if value == nil {
		return -1, err
	}
	return int64(^binary.BigEndian.Uint64(value)), nil
}

// addStubs appends a stub for each closed letter that has none.
func (q Letters) addStubs(ctx context.Context, client *kgo.Client, stub func(*state.Letter) []byte) error {
	stubs, err := q.indexStubs(ctx)
	if err != nil {
		return err
	}
	defer stubs.Close()
	sent := kgo.AbortingFirstErrPromise(client)
	err = q.Scan(ctx, func(l *state.Letter) error {
		if l.Outcome == state.Open {
			return nil
		}
		r := q.record(l)
		if at, err := lastStub(stubs, r); at >= 0 || err != nil {
			return err
		}
		if r.Value = stub(l); r.Value == nil {
			return nil
		}
		addHeader(r, headerAdded, l.Time.Format(time.RFC3339Nano))
		addHeader(r, headerClosed, string(l.Outcome))
		client.Produce(ctx, r, sent.Promise())
		return nil
	})
	return cmp.Or(sent.Err(), err)
}

// replacedUntil returns the offset before which stubs replace all records, or 0 if nothing is to be deleted. It counts the database's letters.
func (q Letters) replacedUntil(ctx context.Context, stubs *spill.Table) (end int64, n state.Purged, err error) {
	needed, holder := false, ""
	split := joiner{}
	err = q.readFirst(ctx, func(r *kgo.Record) error {
		at, err := lastStub(stubs, r)
		if at < 0 && !needed {
			needed, holder = true, header(r, headerDatabase)
		}
		if at < 0 || isStub(r) {
			return err
		}
		count := &n.Held
		if !needed {
			end, count = r.Offset+1, &n.Letters
		}
		if header(r, headerDatabase) != q.Database || header(r, headerSlot) != q.Slot || header(r, headerClosed) != "" {
			return nil
		}
		if _, complete := split.add(letterHashOf(r), r, state.HeadBytes); complete {
			*count++
		}
		return nil
	})
	if n.Held > 0 {
		n.Holder = holder
	}
	return end, n, err
}

// moveStubs appends the stubs before the offset end again. Then it appends one that has headerDeleted.
func (q Letters) moveStubs(ctx context.Context, client *kgo.Client, stubs *spill.Table, end int64) error {
	var before progress
	err := q.withIndex(ctx, false, func(x *index) error {
		before = *cmp.Or(x.partitions[0], &progress{})
		return nil
	})
	if err != nil {
		return err
	}
	again := func(r *kgo.Record) *kgo.Record {
		headers := slices.DeleteFunc(slices.Clone(r.Headers), func(h kgo.RecordHeader) bool { return h.Key == "walferry-"+headerDeleted })
		return &kgo.Record{Topic: q.Topic, Key: r.Key, Value: r.Value, Headers: headers}
	}
	var last *kgo.Record
	sent := kgo.AbortingFirstErrPromise(client)
	err = q.readFirst(ctx, func(r *kgo.Record) error {
		if !isStub(r) {
			return nil
		}
		last = again(r)
		at, err := lastStub(stubs, r)
		if at == r.Offset && at < end {
			client.Produce(ctx, again(r), sent.Promise())
		}
		return err
	})
	if err = cmp.Or(sent.Err(), err); err != nil || last == nil {
		return err
	}
	addHeader(last, headerDeleted, fmt.Sprintf("%d %d %d", before.start, end, before.expired))
	return client.ProduceSync(ctx, last).FirstErr()
}

// expiredByPurge returns how many offsets count as expired if r's partition begins at start. isPurge
// is false unless r is the stub that a purge has written before it has moved the start there.
func expiredByPurge(r *kgo.Record, start int64) (expired int64, isPurge bool) {
	deleted := header(r, headerDeleted)
	if deleted == "" || start == 0 || r.Partition != 0 || !isStub(r) {
		return 0, false
	}
	var from, to int64
	_, err := fmt.Sscan(deleted, &from, &to, &expired)
	return expired, err == nil && from <= start && start <= to
}

func (q Letters) deleteBefore(ctx context.Context, client *kgo.Client, end int64) error {
	at := kadm.Offsets{}
	at.AddOffset(q.Topic, 0, end, -1)
	deleted, err := kadm.NewClient(client).DeleteRecords(ctx, at)
	switch err = cmp.Or(err, deleted.Error()); {
	case errors.Is(err, kerr.TopicAuthorizationFailed), errors.As(err, new(*kadm.AuthError)):
		return hint.Errorf("grant the client DELETE on topic "+q.Topic, "the records of closed dead letters cannot be deleted: %v", err)
	case err != nil:
		return fmt.Errorf("delete the records of closed dead letters in %s: %w", q.Place(), err)
	}
	return nil
}

// timeout limits each wait for the brokers. It is longer than a dead producer's transaction can stay open.
const timeout = time.Minute

// withReader calls do if the dead-letter topic exists.
func (q Letters) withReader(ctx context.Context, do func(*kafkaclient.Reader) error) error {
	return q.withTopic(ctx, func(reader *kafkaclient.Reader, _ string) error { return do(reader) })
}

// withTopic is withReader, and passes the topic's kafkaclient.IDText too.
func (q Letters) withTopic(ctx context.Context, do func(_ *kafkaclient.Reader, topicID string) error) (err error) {
	defer func() {
		if errors.Is(err, kerr.TopicAuthorizationFailed) && strings.Contains(err.Error(), q.Topic) { // a visit may fail for another topic
			err = hint.Errorf("grant the client READ on topic "+q.Topic+", even if it does not exist yet: only the dead letters say which events were left out", "%v", err)
		}
	}()
	opts, err := q.Store.Broker.ContactedClient(ctx)
	if err != nil {
		return err
	}
	// The fetches are small, because the parts of a large letter may be hundreds of times larger once they are decompressed.
	reader, err := kafkaclient.NewReader(ctx, opts, kafkaclient.ReaderOptions{Timeout: timeout, Samples: true})
	if err != nil {
		return err
	}
	defer reader.Close()
	topicID, partitions, err := reader.Topic(ctx, q.Topic)
	if err != nil || partitions == 0 {
		return kafkaclient.WithCause(ctx, err)
	}
	return do(reader, topicID)
}

// Version implements state.Letters.
func (q Letters) Version(ctx context.Context) (version string, err error) {
	err = q.withTopic(ctx, func(r *kafkaclient.Reader, topicID string) error {
		ranges, err := r.Ranges(ctx, q.Topic)
		version = fmt.Sprint(topicID, ranges)
		return err
	})
	return version, err
}

// Expired implements state.Expiring. It needs no index while nothing was deleted.
func (q Letters) Expired(ctx context.Context) (offsets int64, err error) {
	err = q.withReader(ctx, func(r *kafkaclient.Reader) error {
		ranges, err := r.Ranges(ctx, q.Topic)
		for _, kept := range ranges {
			offsets += kept.From
		}
		return err
	})
	if err != nil || offsets == 0 {
		return 0, err
	}
	err = q.withIndex(ctx, false, func(x *index) error {
		if x.partitions == nil { // the topic was deleted just now
			return nil
		}
		offsets = 0
		for _, p := range x.partitions {
			offsets += p.expired
		}
		return nil
	})
	return offsets, err
}

// record returns the record that stores l. It shares the bytes of l.WAL.
func (q Letters) record(l *state.Letter) *kgo.Record {
	r := q.identity(l)
	r.Value = l.WAL
	addHeader(r, headerKind, string(l.Kind))
	addHeader(r, headerReason, l.Reason)
	addHeader(r, headerCommitted, l.Committed.UTC().Format(time.RFC3339Nano))
	addHeader(r, headerXID, strconv.FormatUint(uint64(l.XID), 10))
	addHeader(r, headerKeyHash, l.KeyHash)
	if l.Columns != nil {
		// Marshaling strings and numbers cannot fail.
		columns, _ := json.Marshal(l.Columns)
		types, _ := json.Marshal(l.Types)
		addHeader(r, headerColumns, string(columns))
		addHeader(r, headerTypes, string(types))
	}
	return r
}

// tombstone returns the record that closes l.
func (q Letters) tombstone(l *state.Letter, how state.Outcome) *kgo.Record {
	r := q.identity(l)
	addHeader(r, headerClosed, string(how))
	return r
}

// identity returns a record that says only which event l is.
func (q Letters) identity(l *state.Letter) *kgo.Record {
	id := l.ID
	idHash := l.IDHash
	if len(id) > maxID {
		idHash = state.Hash([]byte(id))
		id = id[:maxID]
	}
	r := &kgo.Record{Topic: q.Topic, Key: l.Position.AppendText(nil)}
	addHeader(r, headerPosition, string(r.Key))
	addHeader(r, headerDatabase, q.Database)
	addHeader(r, headerSlot, q.Slot)
	addHeader(r, headerWhere, l.Where)
	addHeader(r, headerIDHash, idHash)
	addHeader(r, headerID, id)
	return r
}
