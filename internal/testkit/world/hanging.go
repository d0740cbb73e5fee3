package world

import (
	bits "encoding/binary"
	"errors"
	"hash/crc32"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/sink/kafka/checkpointtopic"
)

// HangingRig is a broker that lets records into a transaction which its coordinator knows nothing of: so they look as if the
// markers of one had been forgotten (KAFKA-20734).
type HangingRig struct {
	*testing.T
	Client *kgo.Client
	Cfg    checkpointtopic.Config
}

const (
	HangingEvents      = "hanging.events"
	HangingCheckpoints = "hanging.checkpoints"
	HangingKey         = "shop/walferry"
)

// Hangs appends a record for the last producer of the transactional ID, as part of its next transaction.
func (r *HangingRig) Hangs(topic string, partition int32, key, value string) {
	r.Helper()
	var last kadm.DescribedTransaction
	Await(r.T, "the last transaction to be complete", func() error { // the broker writes its markers after it has answered
		described, err := kadm.NewClient(r.Client).DescribeTransactions(r.Context(), r.Cfg.TransactionalID)
		if last = described[r.Cfg.TransactionalID]; strings.HasPrefix(last.State, "Prepare") {
			return errors.New(last.State)
		}
		return err
	})
	request := kmsg.NewPtrProduceRequest()
	request.TransactionID, request.Acks, request.TimeoutMillis = &r.Cfg.TransactionalID, -1, 10_000
	t, p := kmsg.NewProduceRequestTopic(), kmsg.NewProduceRequestTopicPartition()
	p.Partition, p.Records = partition, transactionalBatch(last.ProducerID, last.ProducerEpoch, key, value)
	t.Topic, t.Partitions = topic, []kmsg.ProduceRequestTopicPartition{p}
	request.Topics = []kmsg.ProduceRequestTopic{t}
	request.SetVersion(11) // from 12 on the broker tells its coordinator
	topics, err := kadm.NewClient(r.Client).ListTopics(r.Context(), topic)
	if err != nil {
		r.Fatal(err)
	}
	response, err := r.Client.Broker(int(topics[topic].Partitions[partition].Leader)).Request(r.Context(), versioned{request})
	if err != nil {
		r.Fatal(err)
	}
	if err := kerr.ErrorForCode(response.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode); err != nil {
		r.Fatalf("append to %s/%d: %v", topic, partition, err)
	}
}

// versioned is a request of no later version than the one it has.
type versioned struct{ *kmsg.ProduceRequest }

func (v versioned) MaxVersion() int16 { return v.GetVersion() }

// transactionalBatch is a batch of one record, as Kafka's format has it.
func transactionalBatch(producer int64, epoch int16, key, value string) []byte {
	record := kmsg.Record{Key: []byte(key), Value: []byte(value)}
	record.Length = int32(len(record.AppendTo(nil)) - 1) // the length itself takes a byte
	now := time.Now().UnixMilli()
	const transactional = 1 << 4
	batch := kmsg.RecordBatch{
		PartitionLeaderEpoch: -1, Magic: 2, Attributes: transactional, FirstTimestamp: now, MaxTimestamp: now,
		ProducerID: producer, ProducerEpoch: epoch, NumRecords: 1, Records: record.AppendTo(nil),
	}
	raw := batch.AppendTo(nil)
	bits.BigEndian.PutUint32(raw[8:], uint32(len(raw)-12))
	bits.BigEndian.PutUint32(raw[17:], crc32.Checksum(raw[21:], crc32.MakeTable(crc32.Castagnoli)))
	return raw
}

// Published returns the values of the events that are committed, once no transaction is open.
func (r *HangingRig) Published() (values []string) {
	r.Helper()
	Await(r.T, "the end of every transaction", func() error {
		admin := kadm.NewClient(r.Client)
		stable, err := admin.ListCommittedOffsets(r.Context(), HangingEvents)
		ends, endErr := admin.ListEndOffsets(r.Context(), HangingEvents)
		if err := errors.Join(err, endErr); err != nil {
			return err
		}
		want := map[string]map[int32]kgo.Offset{HangingEvents: {}}
		left := map[int32]int64{}
		for p := range int32(3) {
			s, _ := stable.Lookup(HangingEvents, p)
			e, _ := ends.Lookup(HangingEvents, p)
			if s.Offset < e.Offset {
				return errors.New("one is open")
			}
			if e.Offset > 0 {
				want[HangingEvents][p], left[p] = kgo.NewOffset().AtStart(), e.Offset-1
			}
		}
		consumer, err := kgo.NewClient(append(slices.Clone(r.Cfg.Client), kgo.ConsumePartitions(want), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords())...)
		if err != nil {
			return err
		}
		defer consumer.Close()
		for len(left) > 0 {
			consumer.PollFetches(r.Context()).EachRecord(func(rec *kgo.Record) {
				if !rec.Attrs.IsControl() {
					values = append(values, string(rec.Value))
				}
				if rec.Offset >= left[rec.Partition] {
					delete(left, rec.Partition)
				}
			})
		}
		return nil
	})
	slices.Sort(values)
	return values
}

func (r *HangingRig) Open() *checkpointtopic.Store {
	r.Helper()
	s, err := checkpointtopic.Open(r.Context(), r.Cfg)
	if err != nil {
		r.Fatal(err)
	}
	r.Cleanup(s.Close)
	return s
}

// Publish publishes an event in the open transaction.
func (r *HangingRig) Publish(s *checkpointtopic.Store, partition int32, value string) {
	r.Helper()
	if err := s.Client.ProduceSync(r.Context(), &kgo.Record{Topic: HangingEvents, Partition: partition, Value: []byte(value)}).FirstErr(); err != nil {
		r.Fatal(err)
	}
}
