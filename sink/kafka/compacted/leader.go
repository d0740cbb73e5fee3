package compacted

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

const (
	// fetchByName is the last version of Fetch that works for a topic without an ID.
	fetchByName = 12
	// fetchWait is how long a broker may take for records that are known to exist.
	fetchWait = 5 * time.Second
	// witnessTimeout is how long another replica may take to confirm the leader.
	witnessTimeout = 500 * time.Millisecond

	// The timestamps with which ListOffsets asks for the bounds of a log.
	logStart = -2
	logEnd   = -1
)

var (
	errMoved       = errors.New("the topic or its leader has changed")
	errNoPartition = errors.New("the answer lacks the partition")
)

// term is a leadership of the partition. Within one term, and on one connection, the log is never truncated.
type term struct {
	topicID [16]byte
	broker  int32
	epoch   int32
}

// leader is a connection to the leader of the partition, for one term. It repeats no request that was sent, so that a broker's restart is always noticed.
// After an error it must be closed.
type leader struct {
	term
	topic  string
	client *kgo.Client
	stop   context.CancelFunc // ends all requests of client
	// witness is the broker that confirms the term: another in-sync replica if there is one, because an isolated leader does not know of its successor.
	witness int32
}

// newLeader returns a leader that has yet to be located. Its client outlives ctx.
func newLeader(ctx context.Context, topic string, opts []kgo.Opt) (*leader, error) {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.Fetch), fetchByName)
	alive, stop := context.WithCancel(context.WithoutCancel(ctx))
	client, err := kafkaclient.NewClient(alive, slices.Concat([]kgo.Opt{kgo.MaxVersions(versions)}, opts)...)
	if err != nil {
		stop()
		return nil, err
	}
	return &leader{topic: topic, client: client, stop: stop}, nil
}

func (l *leader) close() {
	l.stop() // cancel first, or closing the client would wait for the brokers
	l.client.Close()
}

// to returns the way to one broker.
func (l *leader) to(broker int32) kmsg.Requestor { return patient{l.client.Broker(int(broker))} }

// patient waits for a throttled login. An error would close all connections of the leader, and the next one would need still more logins.
type patient struct{ *kgo.Broker }

func (p patient) Request(ctx context.Context, request kmsg.Request) (response kmsg.Response, err error) {
	err = kafkaclient.WhileThrottled(ctx, func() (err error) {
		response, err = p.Broker.Request(ctx, request)
		return err
	})
	return response, err
}

// locate asks any broker for the present term.
func (l *leader) locate(ctx context.Context) (err error) {
	l.term, err = l.ask(ctx, l.client)
	return err
}

// confirm fails unless the term still lasts.
func (l *leader) confirm(ctx context.Context) error {
	now, answered := l.askWitness(ctx)
	var err error
	if !answered { // the topic can be read without that replica
		now, err = l.ask(ctx, l.to(l.broker))
	}
	if err == nil && now != l.term {
		return errMoved
	}
	return err
}

func (l *leader) askWitness(ctx context.Context) (now term, answered bool) {
	if l.witness == l.broker {
		return term{}, false
	}
	ctx, cancel := context.WithTimeout(ctx, witnessTimeout)
	defer cancel()
	now, err := l.ask(ctx, l.to(l.witness))
	return now, err == nil
}

// ask returns the term that a broker knows, and chooses the next witness.
func (l *leader) ask(ctx context.Context, broker kmsg.Requestor) (term, error) {
	topic, _, err := kafkaclient.FindTopic(ctx, broker, l.topic)
	if err != nil {
		return term{}, err
	}
	for _, p := range topic.Partitions {
		if p.Partition != 0 || p.Leader < 0 {
			continue
		}
		l.witness = p.Leader
		if i := slices.IndexFunc(p.ISR, func(id int32) bool { return id != p.Leader }); i >= 0 {
			l.witness = p.ISR[i]
		}
		return term{topic.TopicID, p.Leader, p.LeaderEpoch}, nil
	}
	return term{}, fmt.Errorf("partition 0: %w", kerr.LeaderNotAvailable)
}

// offset returns logStart or logEnd. Unlike the high watermark in a fetch, that end is never too low after an election (KIP-207).
func (l *leader) offset(ctx context.Context, bound int64) (int64, error) {
	partition := kmsg.NewListOffsetsRequestTopicPartition()
	partition.CurrentLeaderEpoch = l.epoch
	partition.Timestamp = bound
	request := kmsg.NewPtrListOffsetsRequest()
	request.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: l.topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{partition}}}
	response, err := request.RequestWith(ctx, l.to(l.broker))
	if err != nil {
		return 0, err
	}
	if len(response.Topics) != 1 || len(response.Topics[0].Partitions) != 1 {
		return 0, errNoPartition
	}
	listed := response.Topics[0].Partitions[0]
	return listed.Offset, kerr.ErrorForCode(listed.ErrorCode)
}

// fetched is the answer to a fetch.
type fetched struct {
	records []*kgo.Record // with uncommitted ones and markers
	next    int64         // where the next fetch begins
	end     int64         // the high watermark
	bytes   int
}

// fetchBytes returns how much the client fetches at a time.
func (l *leader) fetchBytes() int32 {
	limit, _ := l.client.OptValue(kgo.FetchMaxPartitionBytes).(int32)
	return limit
}

// fetch returns at least one batch, from an offset before the end of the log.
func (l *leader) fetch(ctx context.Context, from int64, limit int32) (fetched, error) {
	partition := kmsg.NewFetchRequestTopicPartition()
	partition.CurrentLeaderEpoch = l.epoch
	partition.FetchOffset = from
	partition.PartitionMaxBytes = limit
	request := kmsg.NewPtrFetchRequest()
	request.MinBytes = 1
	request.MaxBytes = limit
	request.MaxWaitMillis = int32(fetchWait.Milliseconds())
	request.Topics = []kmsg.FetchRequestTopic{{Topic: l.topic, TopicID: l.topicID, Partitions: []kmsg.FetchRequestTopicPartition{partition}}}
	parsing := kgo.ProcessFetchPartitionOpts{KeepControlRecords: true, Offset: from}
	for {
		response, err := request.RequestWith(ctx, l.to(l.broker))
		if err == nil {
			err = kerr.ErrorForCode(response.ErrorCode)
		}
		if err != nil {
			return fetched{}, err
		}
		if len(response.Topics) == 1 && len(response.Topics[0].Partitions) == 1 {
			raw := &response.Topics[0].Partitions[0]
			parsed, next := kgo.ProcessFetchPartition(parsing, raw, kgo.DefaultDecompressor(), nil)
			if parsed.Err != nil || next > from {
				return fetched{parsed.Records, next, parsed.HighWatermark, len(raw.RecordBatches)}, parsed.Err
			}
		}
		// A client that is over its quota gets an empty answer, and kgo delays its next request.
		if response.ThrottleMillis == 0 {
			return fetched{}, fmt.Errorf("the leader sends no record from offset %d", from)
		}
	}
}

// deleteRetention returns how long the topic keeps tombstones and markers, or 0 if its settings cannot be read. A topic
// without a limit, as on Redpanda, counts as having Kafka's default.
func (l *leader) deleteRetention(ctx context.Context) time.Duration {
	configs, err := kafkaclient.TopicConfigs(ctx, l.client, l.topic)
	if err != nil {
		return 0
	}
	text := configs["delete.retention.ms"]
	ms, _ := strconv.ParseInt(text, 10, 32) // a larger value counts as 24 days
	if text == "" || ms < 0 {
		return 24 * time.Hour
	}
	return time.Duration(ms) * time.Millisecond
}
