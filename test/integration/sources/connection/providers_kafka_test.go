package connection

import (
	"errors"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/world"
)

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
	world.Parallel(t)
	k := world.NewStandIn(t, 1)
	k.RefuseRecords(kerr.UnsupportedForMessageFormat, isCompressed)
	k.Ends("init", 0)
	k.Insert("k", compressible)
	k.Kafka = "compression: lz4"
	k.Ends("run --until-lsn "+k.Postgres().WALEnd(), 1, "set kafka.compression")
	k.Kafka = ""
	k.CatchUp()
	k.AwaitValues(compressible)
	k.Ends("checkpoint save "+strings.Repeat("a", 60), 0)

	client, err := kgo.NewClient(kgo.SeedBrokers(k.Cfg.Kafka.Brokers...), kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	letter := &kgo.Record{Topic: "billing.dead", Value: []byte(compressible), Headers: []kgo.RecordHeader{{Key: "consume-group", Value: []byte("billing")}}}
	if err := errors.Join(k.Cluster.CreateTopic(letter.Topic, 1, nil), client.ProduceSync(t.Context(), letter).FirstErr()); err != nil {
		t.Fatal(err)
	}
	k.Kafka = "max_request: 1MB, max_record: 900KiB"
	k.Ends("dlq replay billing.dead --group billing", 0)
}

// Azure Event Hubs hangs up after a request of more than 1,046,528 bytes.
func TestBrokersThatTakeSmallRequests(t *testing.T) {
	world.Parallel(t)
	k := world.NewStandIn(t, 1)
	var hungUp atomic.Int32
	k.Cluster.ControlKey(int16(kmsg.Produce), func(r kmsg.Request) (kmsg.Response, error, bool) {
		k.Cluster.KeepControl()
		if len(r.AppendTo(nil)) > 1_046_528 {
			hungUp.Add(1)
			return nil, errors.New("too large"), true
		}
		return nil, nil, false
	})
	k.Kafka = "compression: none, topics: {partitions: 8}, max_request: 1MB"
	k.Ends("config validate", 78, "lower kafka.max_record to 912KiB")
	k.Kafka += ", max_record: 912KiB"
	k.Ends("init", 0)
	const rows = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', n, 'T', to_jsonb(repeat('a', $1)) FROM generate_series(1, $2) n"
	k.Exec(rows, 1000, 5000)
	k.Exec(rows, 911<<10, 3)
	k.CatchUp()
	k.Exec(rows, 1000, 5000)
	k.Postgres().DropSlot(k.Prefix)
	k.Ends("recover", 0)
	if got := len(k.Records()); got != 10_003 || hungUp.Load() > 0 {
		t.Errorf("got %d records and %d requests that were too large, want 10003 and none", got, hungUp.Load())
	}

	k.Kafka = "compression: none, max_record: 2MiB"
	k.Exec(rows, 1_047_000, 1)
	awaitOneOf(k.Cli("run"), "set kafka.max_request")
}

// Azure Event Hubs answers POLICY_VIOLATION if it has throttled a request until its timeout.
func TestBrokersThatThrottleWithAnError(t *testing.T) {
	for name, rest := range map[string]string{"checkpoints": "", "none": `checkpoint: {topic: ""}`} {
		t.Run(name, func(t *testing.T) {
			k := world.NewStandIn(t, 1)
			k.Rest = rest
			k.Ends("init", 0)
			k.Insert("k", "1")
			k.Insert("k", "2")
			requests := 0
			k.RefuseRecords(kerr.PolicyViolation, func(*kmsg.ProduceRequest) bool { requests++; return requests == 1 || requests == 3 })
			k.CatchUp("kafka.request_timeout")
			k.AwaitValues("1 2")

			hasty := k.RefuseRecords(kerr.PolicyViolation, func(r *kmsg.ProduceRequest) bool { return r.TimeoutMillis != 60_000 })
			k.Kafka = "request_timeout: 60s"
			k.Insert("k", "3")
			k.CatchUp()
			if hasty.Hits() > 0 {
				t.Errorf("%d requests had another timeout", hasty.Hits())
			}
		})
	}
}

// While one of three brokers restarts, the metadata has two, and topics with three replicas.
func TestNewTopicWhileABrokerIsAway(t *testing.T) {
	world.Parallel(t)
	k := world.NewStandIn(t, 3)
	k.Ends("init", 0)
	all, err := kgo.NewClient(kgo.SeedBrokers(k.Cfg.Kafka.Brokers...))
	if err != nil {
		t.Fatal(err)
	}
	defer all.Close()
	before, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), all)
	if err != nil {
		t.Fatal(err)
	}
	away := slices.IndexFunc(before.Brokers, func(b kmsg.MetadataResponseBroker) bool { return b.NodeID == 1 })
	if err := k.Cluster.RemoveNode(1); err != nil {
		t.Fatal(err)
	}
	var back atomic.Bool
	world.Answer(k, func(r *kmsg.MetadataRequest, response *kmsg.MetadataResponse) bool { // kfake itself would forget the replicas
		response.Brokers, response.ControllerID, response.Topics = slices.Delete(slices.Clone(before.Brokers), away, away+1), before.ControllerID, before.Topics
		return r.Topics == nil && !back.Load()
	})
	k.Insert("k", "1")
	run := k.Cli("run")
	awaitOneOf(run, "so a broker is down", "created a missing topic")
	if _, _, err := k.Cluster.AddNode(1, 0); err != nil {
		t.Fatal(err)
	}
	back.Store(true)
	k.AwaitValues("1")
	run.Terminate()
	if topic := k.Cluster.TopicInfo(k.Prefix + ".order"); topic.NumReplicas != 3 || topic.Configs["min.insync.replicas"] == nil {
		t.Errorf("got %d replicas and %v, want 3 and min.insync.replicas", topic.NumReplicas, topic.Configs)
	}
}

func TestTwoReplicasOnThreeBrokers(t *testing.T) {
	k := world.NewStandIn(t, 3)
	k.Kafka = "topics: {replication_factor: 2}"
	k.Ends("init", 0)
	k.Ends("doctor", 1, "walferry.checkpoints has two replicas")
	run := k.Cli("run")
	awaitOneOf(run, "walferry.checkpoints: two replicas")
	run.Terminate()
}

// MSK Serverless refuses min.insync.replicas, and other services unlimited retention.
func TestPrintedCommandLeavesOutWhatWasRefused(t *testing.T) {
	world.Parallel(t)
	k := world.NewStandIn(t, 3)
	k.RefuseSettings("min.insync.replicas=2", "retention.ms=-1")
	k.Ends("init", 0)
	out := k.Ends("doctor", 1, "--create --topic walferry.dead-letters", "refuse retention.ms=-1 and min.insync.replicas=2")
	k.MustNotSay(out, "--config retention.ms", "--config min.insync.replicas")
}

// Before Kafka 2.4, a request to create a topic must say how many partitions it has.
func TestBrokersWithoutADefaultOfPartitions(t *testing.T) {
	k := world.NewStandIn(t, 1)
	k.RefuseTopics(func(topic kmsg.CreateTopicsRequestTopic, _ []string) *kerr.Error {
		if topic.NumPartitions < 1 {
			return kerr.InvalidPartitions
		}
		return nil
	})
	k.Ends("init", 0)
	k.MustNotSay(k.Ends("doctor", 1, "set kafka.topics.partitions"), ".doctor", "outbox.event.")
	k.Insert("k", "1")
	k.Ends("run --until-lsn "+k.Postgres().WALEnd(), 1, "set kafka.topics.partitions")
	k.Kafka = "topics: {partitions: 1}"
	k.CatchUp()
	k.AwaitValues("1")
}

func TestRightsThatAreMissing(t *testing.T) {
	k := world.NewStandIn(t, 1)
	deny := func(topic string) *kfake.FaultHandle {
		return k.Cluster.Fault(kfake.Fault{Topic: topic, Err: kerr.TopicAuthorizationFailed, Count: -1})
	}
	deny("outbox.event.doctor") // the topic of logical messages, which are off
	letters := deny("walferry.dead-letters")
	const grant = "grant the client READ on topic walferry.dead-letters"
	if out := k.Ends("init --backfill", 1, grant); strings.Count(out, "hint:") != 1 || strings.Contains(out, "reconcile") {
		t.Errorf("want one hint, and none of reconcile: %s", out)
	}
	letters.Remove()
	k.Ends("init", 0)
	k.Ends("doctor", 0)
	deny("walferry.dead-letters")
	k.Postgres().DropSlot(k.Prefix)
	k.Ends("recover", 1, grant)
}

func TestBrokersWithoutIdempotence(t *testing.T) {
	world.Parallel(t)
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.InitProducerID), -1)
	k := world.NewStandIn(t, 1, kfake.MaxVersions(versions))
	k.Rest = "state: {store: postgres}"
	k.Ends("init", 0)
	k.Ends("doctor", 0, "the brokers have no idempotent producers")
	k.Insert("k", "1")
	k.CatchUp()
	k.AwaitValues("1")
}

// Up to version 2, the answer to CreateTopics does not have the number of partitions.
func TestBrokersThatDoNotTellThePartitionsOfANewTopic(t *testing.T) {
	world.Parallel(t)
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.CreateTopics), 2)
	k := world.NewStandIn(t, 1, kfake.MaxVersions(versions))
	k.Ends("init", 0)
	k.Insert("k", "1")
	k.MustNotSay(k.CatchUp("created a missing topic"), `"partitions":0`)
}

// A broker that restarts, or a load balancer without a backend, accepts a connection and closes it after the first request.
func TestCommandsOutlastClosedConnections(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	proxy := netfault.NewProxy(t, w.Cfg.Kafka.Brokers[0])
	var toClose atomic.Int32
	proxy.Mu.Lock()
	proxy.Carry = func(to net.Conn, chunk []byte, _ bool) error {
		if toClose.Add(-1) >= 0 {
			return net.ErrClosed
		}
		_, err := to.Write(chunk)
		return err
	}
	proxy.Mu.Unlock()
	direct := w.Cfg.Kafka.Brokers
	w.Cfg.Kafka.Brokers = []string{proxy.Listener.Addr().String()}
	file := w.ConfigFile("")
	w.Cfg.Kafka.Brokers = direct
	for _, command := range []string{"dlq list", "checkpoint list"} {
		toClose.Store(3)
		world.Walferry(t, append(strings.Fields(command), "--config", file)...).Exit(0)
		if left := toClose.Load(); left > 0 {
			t.Errorf("%s has not met %d of the closed connections", command, left)
		}
	}
}
