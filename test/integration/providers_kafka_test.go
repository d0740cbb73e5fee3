package integration

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// refuseTopics lets why refuse new topics. It gets their settings as key=value.
func (k *standIn) refuseTopics(why func(topic kmsg.CreateTopicsRequestTopic, settings []string) *kerr.Error) {
	answer(k, func(r *kmsg.CreateTopicsRequest, response *kmsg.CreateTopicsResponse) bool {
		var settings []string
		for _, c := range r.Topics[0].Configs {
			settings = append(settings, c.Name+"="+*c.Value)
		}
		err := why(r.Topics[0], settings)
		if err != nil {
			response.Topics = []kmsg.CreateTopicsResponseTopic{{Topic: r.Topics[0].Topic, ErrorCode: err.Code}}
		}
		return err != nil
	})
}

func (k *standIn) refuseSettings(refused ...string) {
	k.refuseTopics(func(_ kmsg.CreateTopicsRequestTopic, settings []string) *kerr.Error {
		if slices.ContainsFunc(settings, func(s string) bool { return slices.Contains(refused, s) }) {
			return kerr.InvalidConfig
		}
		return nil
	})
}

// refuseRecords answers the produce requests for which when is true with err.
func (k *standIn) refuseRecords(err *kerr.Error, when func(*kmsg.ProduceRequest) bool) *kfake.FaultHandle {
	return k.cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: err, Count: -1, When: func(r kmsg.Request) bool { return when(r.(*kmsg.ProduceRequest)) }})
}

func isCompressed(r *kmsg.ProduceRequest) bool {
	for _, topic := range r.Topics {
		for _, partition := range topic.Partitions {
			if batch := new(kmsg.RecordBatch); batch.ReadFrom(partition.Records) == nil && batch.Attributes&7 != 0 {
				return true
			}
		}
	}
	return false
}

// compressible is a payload that a client sends compressed, if it compresses at all.
var compressible = `"` + strings.Repeat("a", 1000) + `"`

// Azure Event Hubs takes no compressed records in its Standard tier, and only gzip above it.
func TestBrokersWithoutCompression(t *testing.T) {
	k := newStandIn(t, 1)
	k.refuseRecords(kerr.UnsupportedForMessageFormat, isCompressed)
	k.kafka = "compression: none"
	k.ends("init", 0)
	k.insert("k", compressible)
	k.kafka = ""
	k.ends("run --until-lsn "+k.walEnd(), 1, "set kafka.compression")
	k.kafka = "compression: none"
	k.catchUp()
	k.awaitValues(compressible)
	k.ends("checkpoint save "+strings.Repeat("a", 60), 0)

	client, err := kgo.NewClient(kgo.SeedBrokers(k.cfg.Kafka.Brokers...), kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	letter := &kgo.Record{Topic: "billing.dead", Value: []byte(compressible), Headers: []kgo.RecordHeader{{Key: "consume-group", Value: []byte("billing")}}}
	if err := errors.Join(k.cluster.CreateTopic(letter.Topic, 1, nil), client.ProduceSync(t.Context(), letter).FirstErr()); err != nil {
		t.Fatal(err)
	}
	k.kafka += ", max_request: 1MB, max_record: 900KiB"
	k.ends("dlq replay billing.dead --group billing", 0)
}

// Azure Event Hubs hangs up after a request of more than 1,046,528 bytes.
func TestBrokersThatTakeSmallRequests(t *testing.T) {
	k := newStandIn(t, 1)
	var hungUp atomic.Int32
	k.cluster.ControlKey(int16(kmsg.Produce), func(r kmsg.Request) (kmsg.Response, error, bool) {
		k.cluster.KeepControl()
		if len(r.AppendTo(nil)) > 1_046_528 {
			hungUp.Add(1)
			return nil, errors.New("too large"), true
		}
		return nil, nil, false
	})
	k.kafka = "compression: none, topics: {partitions: 8}, max_request: 1MB"
	k.ends("config validate", 78, "lower kafka.max_record to 912KiB")
	k.kafka += ", max_record: 912KiB"
	k.ends("init", 0)
	const rows = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', n, 'T', to_jsonb(repeat('a', $1)) FROM generate_series(1, $2) n"
	k.exec(rows, 1000, 5000)
	k.exec(rows, 911<<10, 3)
	k.catchUp()
	k.exec(rows, 1000, 5000)
	k.dropSlot(k.prefix)
	k.ends("recover", 0)
	if got := len(k.records()); got != 10_003 || hungUp.Load() > 0 {
		t.Errorf("got %d records and %d requests that were too large, want 10003 and none", got, hungUp.Load())
	}

	k.kafka = "compression: none, max_record: 2MiB"
	k.exec(rows, 1_047_000, 1)
	k.cli("run").awaitOneOf("set kafka.max_request")
}

// Azure Event Hubs answers POLICY_VIOLATION if it has throttled a request until its timeout.
func TestBrokersThatThrottleWithAnError(t *testing.T) {
	for name, rest := range map[string]string{"checkpoints": "", "none": `checkpoint: {topic: ""}`} {
		t.Run(name, func(t *testing.T) {
			k := newStandIn(t, 1)
			k.rest = rest
			k.ends("init", 0)
			k.insert("k", "1")
			k.insert("k", "2")
			requests := 0
			k.refuseRecords(kerr.PolicyViolation, func(*kmsg.ProduceRequest) bool { requests++; return requests == 1 || requests == 3 })
			k.catchUp("kafka.request_timeout")
			k.awaitValues("1 2")

			hasty := k.refuseRecords(kerr.PolicyViolation, func(r *kmsg.ProduceRequest) bool { return r.TimeoutMillis != 60_000 })
			k.kafka = "request_timeout: 60s"
			k.insert("k", "3")
			if k.catchUp(); hasty.Hits() > 0 {
				t.Errorf("%d requests had another timeout", hasty.Hits())
			}
		})
	}
}

// While one of three brokers restarts, the metadata has two, and topics with three replicas.
func TestNewTopicWhileABrokerIsAway(t *testing.T) {
	k := newStandIn(t, 3)
	k.ends("init", 0)
	all, err := kgo.NewClient(kgo.SeedBrokers(k.cfg.Kafka.Brokers...))
	if err != nil {
		t.Fatal(err)
	}
	defer all.Close()
	before, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), all)
	if err != nil {
		t.Fatal(err)
	}
	away := slices.IndexFunc(before.Brokers, func(b kmsg.MetadataResponseBroker) bool { return b.NodeID == 1 })
	if err := k.cluster.RemoveNode(1); err != nil {
		t.Fatal(err)
	}
	var back atomic.Bool
	answer(k, func(r *kmsg.MetadataRequest, response *kmsg.MetadataResponse) bool { // kfake itself would forget the replicas
		response.Brokers, response.ControllerID, response.Topics = slices.Delete(slices.Clone(before.Brokers), away, away+1), before.ControllerID, before.Topics
		return r.Topics == nil && !back.Load()
	})
	k.insert("k", "1")
	run := k.cli("run")
	run.awaitOneOf("so a broker is down", "created a missing topic")
	if _, _, err := k.cluster.AddNode(1, 0); err != nil {
		t.Fatal(err)
	}
	back.Store(true)
	k.awaitValues("1")
	run.terminate()
	if topic := k.cluster.TopicInfo(k.prefix + ".order"); topic.NumReplicas != 3 || topic.Configs["min.insync.replicas"] == nil {
		t.Errorf("got %d replicas and %v, want 3 and min.insync.replicas", topic.NumReplicas, topic.Configs)
	}
}

func TestTwoReplicasOnThreeBrokers(t *testing.T) {
	k := newStandIn(t, 3)
	k.kafka = "topics: {replication_factor: 2}"
	k.ends("init", 0)
	k.ends("doctor", 1, "walferry.checkpoints has two replicas")
	run := k.cli("run")
	run.awaitOneOf("walferry.checkpoints: two replicas")
	run.terminate()
}

// MSK Serverless refuses min.insync.replicas, and other services unlimited retention.
func TestPrintedCommandLeavesOutWhatWasRefused(t *testing.T) {
	k := newStandIn(t, 3)
	k.refuseSettings("min.insync.replicas=2", "retention.ms=-1")
	k.ends("init", 0)
	out := k.ends("doctor", 1, "--create --topic walferry.dead-letters", "refuse retention.ms=-1 and min.insync.replicas=2")
	k.mustNotSay(out, "--config retention.ms", "--config min.insync.replicas")
}

// Before Kafka 2.4, a request to create a topic must say how many partitions it has.
func TestBrokersWithoutADefaultOfPartitions(t *testing.T) {
	k := newStandIn(t, 1)
	k.refuseTopics(func(topic kmsg.CreateTopicsRequestTopic, _ []string) *kerr.Error {
		if topic.NumPartitions < 1 {
			return kerr.InvalidPartitions
		}
		return nil
	})
	k.ends("init", 0)
	k.mustNotSay(k.ends("doctor", 1, "set kafka.topics.partitions"), ".doctor", "outbox.event.")
	k.insert("k", "1")
	k.ends("run --until-lsn "+k.walEnd(), 1, "set kafka.topics.partitions")
	k.kafka = "topics: {partitions: 1}"
	k.catchUp()
	k.awaitValues("1")
}

func TestRightsThatAreMissing(t *testing.T) {
	k := newStandIn(t, 1)
	deny := func(topic string) *kfake.FaultHandle {
		return k.cluster.Fault(kfake.Fault{Topic: topic, Err: kerr.TopicAuthorizationFailed, Count: -1})
	}
	deny("outbox.event.doctor") // the topic of logical messages, which are off
	letters := deny("walferry.dead-letters")
	const grant = "grant the client READ on topic walferry.dead-letters"
	if out := k.ends("init --backfill", 1, grant); strings.Count(out, "hint:") != 1 || strings.Contains(out, "reconcile") {
		t.Errorf("want one hint, and none of reconcile: %s", out)
	}
	letters.Remove()
	k.ends("init", 0)
	k.ends("doctor", 0)
	deny("walferry.dead-letters")
	k.dropSlot(k.prefix)
	k.ends("recover", 1, grant)
}
