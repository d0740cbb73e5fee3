package kafkastate

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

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
	needed := false
	split := joiner{}
	err = q.readFirst(ctx, func(r *kgo.Record) error {
		at, err := lastStub(stubs, r)
		needed = needed || at < 0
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
	return end, n, err
}

// moveStubs appends the stubs before the offset end again. Then it appends one that has headerDeleted.
func (q Letters) moveStubs(ctx context.Context, client *kgo.Client, stubs *spill.Table, end int64) error {
	var ranges map[kafkaclient.Partition]kafkaclient.Range
	err := q.withReader(ctx, func(r *kafkaclient.Reader) (err error) {
		ranges, err = r.Ranges(ctx, q.Topic)
		return err
	})
	if err != nil {
		return err
	}
	start := ranges[kafkaclient.Partition{Topic: q.Topic}].From
	expired, err := q.expiredBefore(ctx, start)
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
	addHeader(last, headerDeleted, fmt.Sprintf("%d %d %d", start, end, expired))
	return client.ProduceSync(ctx, last).FirstErr()
}

// expiredBefore returns how many offsets count as expired if partition 0 begins at start.
func (q Letters) expiredBefore(ctx context.Context, start int64) (expired int64, err error) {
	if start == 0 {
		return 0, nil
	}
	expired = start
	err = q.readFirst(ctx, func(r *kgo.Record) error {
		var from, to, n int64
		if _, err := fmt.Sscan(header(r, headerDeleted), &from, &to, &n); err == nil && isStub(r) && from <= start && start <= to {
			expired = n
		}
		return nil
	})
	return expired, err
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
