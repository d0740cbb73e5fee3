package compacted

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const topic = "checkpoints"

// rig is a Reader of a fake Kafka, in fake time. Its topic keeps tombstones for ten minutes.
type rig struct {
	*testing.T
	kafka   *kfake.Cluster
	network kfake.VirtualNetwork
	client  []kgo.Opt
	reader  *Reader
	passes  atomic.Int64 // the fetches from offset 0
	delay   atomic.Int64 // of each fetch, in seconds
}

func onRig(t *testing.T, test func(r *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{T: t, reader: NewReader(t.Context(), topic)}
		var err error
		r.kafka, err = kfake.NewCluster(kfake.Ports(9092, 9093, 9094), kfake.ListenFn(r.network.Listen))
		r.check(err)
		defer r.kafka.Close()
		defer r.reader.Close()
		r.client = []kgo.Opt{kgo.SeedBrokers(r.kafka.ListenAddrs()...), kgo.Dialer(r.network.DialContext), kgo.FetchMaxPartitionBytes(1)}
		r.kafka.ControlKey(int16(kmsg.Fetch), func(request kmsg.Request) (kmsg.Response, error, bool) {
			if request.(*kmsg.FetchRequest).Topics[0].Partitions[0].FetchOffset == 0 {
				r.passes.Add(1)
			}
			<-time.After(time.Duration(r.delay.Load()) * time.Second)
			return nil, nil, false
		})
		r.create()
		test(r)
	})
}

func (r *rig) check(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) create() {
	r.check(r.kafka.CreateTopic(topic, 1, map[string]string{"cleanup.policy": "compact", "delete.retention.ms": "600000"}))
	r.check(r.kafka.MoveTopicPartition(topic, 0, 0))
}

// write writes each word, which is KEY=VALUE or the key of a tombstone, in a batch of its own.
func (r *rig) write(words string) {
	r.Helper()
	client, err := kgo.NewClient(append(r.client, kgo.DefaultProduceTopic(topic))...)
	r.check(err)
	defer client.Close()
	for word := range strings.FieldsSeq(words) {
		key, value, _ := strings.Cut(word, "=")
		r.check(client.ProduceSync(r.Context(), written(0, key, value)).FirstErr())
	}
}

func (r *rig) expect(key, want string) {
	r.Helper()
	view, err := r.reader.Read(r.Context(), Query{Client: r.client, Key: key})
	if got := text(view.Committed); err != nil || got != want {
		r.Fatalf("got %s and %v, want %s", got, err, want)
	}
}

func (r *rig) expectPasses(want int64) {
	r.Helper()
	if got := r.passes.Load(); got != want {
		r.Errorf("the topic was read %d times, want %d", got, want)
	}
}

func TestEachReadContinuesToTheEnd(t *testing.T) {
	onRig(t, func(r *rig) {
		for i, between := range []func(){
			func() {},
			func() { r.check(r.kafka.MoveTopicPartition(topic, 0, 1)) },
			func() { <-time.After(30 * time.Minute) }, // no offset is missing, so nothing has expired
			func() {},
		} {
			r.write(fmt.Sprint("b/s=0 a/s=", i))
			r.expect("a/s", fmt.Sprint("a/s=", i))
			between()
		}
		r.expect("", "a/s=3 b/s=0")
		r.expectPasses(1)
	})
}

// newLogs are shorter than the log "a/s/old=1 a/s=1", as long, and longer.
var newLogs = []string{"a/s=2", "b/s=2 a/s=2", "a/s=2 b/s=2 b/s=3"}

func TestAReplacedTopicIsReadAgain(t *testing.T) {
	for _, log := range newLogs {
		onRig(t, func(r *rig) {
			r.write("a/s/old=1 a/s=1")
			r.expect("a/s", "a/s/old=1 a/s=1")
			r.check(r.kafka.DeleteTopic(topic))
			r.create()
			r.write(log)
			r.expect("a/s", "a/s=2")
			r.check(r.kafka.DeleteTopic(topic))
			r.expect("a/s", "")
		})
	}
}

func TestATruncatedLogIsReadAgain(t *testing.T) {
	for _, log := range newLogs {
		onRig(t, func(r *rig) {
			r.write("a/s/old=1 a/s=1")
			r.expect("a/s", "a/s/old=1 a/s=1")
			r.check(r.kafka.DeleteTopic(topic))
			r.create()
			r.reader.follower.topicID = r.kafka.TopicInfo(topic).TopicID // kfake cannot cut the end of a log
			<-time.After(2 * idleConnection)                             // and the present connection knows the former ID
			r.write(log)
			r.expect("a/s", "a/s=2")
		})
	}
	onRig(t, func(r *rig) {
		r.write("a/s/old=1 a/s=1")
		r.expect("a/s", "a/s/old=1 a/s=1")
		r.check(r.kafka.DeleteRecords(topic, 0, 1))
		r.expect("a/s", "a/s=1")
	})
}

func TestAnExpiredTombstoneIsNotMissed(t *testing.T) {
	onRig(t, func(r *rig) {
		r.write("b/s=1 a/s/pause=1 a/s=1")
		r.expect("a/s", "a/s/pause=1 a/s=1")
		r.write("a/s/pause c/s=1")
		r.kafka.Compact()
		<-time.After(11 * time.Minute)
		r.kafka.Compact()
		r.expect("a/s", "a/s=1")
		r.expectPasses(2)
	})
}

func TestAnAbsenceCountsByBothClocks(t *testing.T) {
	for _, c := range []struct {
		monotonic, wall time.Duration
		again           bool
	}{{time.Minute, time.Minute, false}, {0, 6 * time.Minute, true}, {6 * time.Minute, -time.Hour, true}} {
		onRig(t, func(r *rig) {
			r.write("b/s=1 c/s=1")
			r.expect("a/s", "")
			r.write("a/s=1 a/s=2 d/s=1")
			r.kafka.Compact()
			r.reader.follower.present = moment{time.Now().Add(-c.monotonic), time.Now().Add(-c.wall)}
			r.expect("a/s", "a/s=2")
			if again := r.passes.Load() > 1; again != c.again {
				r.Errorf("%+v: began again: %t", c, again)
			}
		})
	}
}

// Kafka refuses a negative retention and always reports the setting, so the answers are scripted.
func TestNoLimitIsNotAShortRetention(t *testing.T) {
	for _, c := range []struct {
		retention string
		absence   time.Duration
		passes    int64
	}{
		{"-1", time.Minute, 1},
		{"", time.Minute, 1},
		{"-1", 13 * time.Hour, 2},
		{"", 13 * time.Hour, 2},
		{"0", time.Minute, 2},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			onRig(t, func(r *rig) {
				r.reportRetention(c.retention)
				r.write("b/s=1 c/s=1")
				r.expect("a/s", "")
				r.write("a/s=1 a/s=2 d/s=1")
				r.kafka.Compact()
				left := time.Now().Add(-c.absence)
				r.reader.follower.present = moment{left, left}
				r.expect("a/s", "a/s=2")
				r.expectPasses(c.passes)
			})
		})
	}
}

// reportRetention lets the brokers describe the topic with this delete.retention.ms, or without one if it is "".
func (r *rig) reportRetention(value string) {
	r.kafka.ControlKey(int16(kmsg.DescribeConfigs), func(request kmsg.Request) (kmsg.Response, error, bool) {
		r.kafka.KeepControl()
		resource := kmsg.DescribeConfigsResponseResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}
		if value != "" {
			resource.Configs = []kmsg.DescribeConfigsResponseResourceConfig{{Name: "delete.retention.ms", Value: &value}}
		}
		response := request.ResponseKind().(*kmsg.DescribeConfigsResponse)
		response.Resources = append(response.Resources, resource)
		return response, nil, true
	})
}

func TestACancelledCallerLeavesItsProgress(t *testing.T) {
	onRig(t, func(r *rig) {
		r.write(strings.Repeat("a/s=1 ", 100) + "a/s=2")
		r.delay.Store(1)
		ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
		defer cancel()
		_, err := r.reader.Read(ctx, Query{Client: r.client, Key: "a/s"})
		if !errors.Is(err, ErrStillReading) || !errors.Is(err, context.DeadlineExceeded) {
			r.Errorf("got %v, want a timeout that names the long topic", err)
		}
		r.expect("a/s", "a/s=2")
		r.expectPasses(1)
	})
}

func TestADatabaseThatIsAddedGetsAllItsValues(t *testing.T) {
	onRig(t, func(r *rig) {
		r.write("new/s/x=1 old/s/x=" + strings.Repeat("1", foreignBytes) + " old/s=1")
		r.expect("a/s", "")
		r.expect("new/s", "new/s/x=1")
		r.expectPasses(1)
		r.expect("old/s", "old/s/x=1111111111 old/s=1")
		r.expectPasses(2)
	})
}

func TestOnlyTheSameAccessAndTopicShareAReader(t *testing.T) {
	readers := NewReaders()
	defer readers.Close()
	reader := func(access, topic string) *Reader {
		r, release := Sharing{Readers: readers, Access: access}.Reader(t.Context(), topic)
		t.Cleanup(release)
		return r
	}
	first := reader("a", "t")
	if first != reader("a", "t") {
		t.Error("equal callers do not share")
	}
	if first == reader("b", "t") || first == reader("a", "u") {
		t.Error("different callers share")
	}
}
