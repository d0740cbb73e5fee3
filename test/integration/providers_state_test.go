package integration

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/statetest"
)

const stateBesideKafka = "state: {store: postgres}\ncheckpoint: {interval: 100ms}"

// refuseTransactions answers a request of that kind with err, if it is for a transaction.
func (k *standIn) refuseTransactions(key kmsg.Key, err *kerr.Error) {
	k.cluster.Fault(kfake.Fault{Keys: []kmsg.Key{key}, Err: err, Count: -1, When: func(request kmsg.Request) bool {
		switch r := request.(type) {
		case *kmsg.FindCoordinatorRequest:
			return r.CoordinatorType == 1
		case *kmsg.InitProducerIDRequest:
			return r.TransactionalID != nil
		}
		return true
	}})
}

func (w *world) hasSlot() bool {
	return w.query("SELECT count(*)::text FROM pg_replication_slots WHERE slot_name = $1", w.prefix) != "0"
}

func TestInitFailsBeforeTheSlot(t *testing.T) {
	const way = "set state.store to postgres"
	old := kversion.Stable()
	old.SetMaxKeyVersion(int16(kmsg.EndTxn), -1)
	for _, test := range []struct {
		name   string
		opts   []kfake.Opt
		refuse func(*standIn)
		says   []string
		hidden bool // doctor cannot find it without writing
	}{
		{name: "no right on the transactional ID", says: []string{"with the prefix walferry.", way, `checkpoint.topic: ""`}, refuse: func(k *standIn) {
			k.refuseTransactions(kmsg.FindCoordinator, kerr.TransactionalIDAuthorizationFailed)
		}},
		{name: "no producer for transactions", says: []string{way}, refuse: func(k *standIn) { k.refuseTransactions(kmsg.InitProducerID, kerr.InvalidRequest) }},
		{name: "no requests for transactions", says: []string{way}, opts: []kfake.Opt{kfake.MaxVersions(old)}, refuse: func(*standIn) {}},
		{name: "no commit", says: []string{way}, hidden: true, refuse: func(k *standIn) { k.refuseTransactions(kmsg.EndTxn, kerr.UnsupportedVersion) }},
		{name: "no compaction", says: []string{way}, refuse: func(k *standIn) { k.refuseSettings("cleanup.policy=compact") }},
		{name: "no right to write checkpoints", says: []string{"grant the client WRITE"}, hidden: true, refuse: func(k *standIn) {
			k.refuseRecords(kerr.TopicAuthorizationFailed, func(*kmsg.ProduceRequest) bool { return true })
		}},
		{name: "state in Postgres, and no brokers", says: []string{"kafka.brokers"}, refuse: func(k *standIn) { k.rest = stateBesideKafka; k.cluster.Close() }},
	} {
		t.Run(test.name, func(t *testing.T) {
			k := newStandIn(t, 1, test.opts...)
			test.refuse(k)
			defer func() {
				if k.hasSlot() {
					t.Error("init has left a slot")
				}
			}()
			k.mustNotSay(k.ends("init", 1, test.says...), "does not know this error", "keep WAL")
			if !test.hidden {
				k.ends("doctor", 1, test.says...)
			}
		})
	}
}

func TestInitThatFailsLaterNamesItsSlot(t *testing.T) {
	for name, fail := range map[string]func(*standIn, *command){
		"a right is revoked": func(k *standIn, _ *command) {
			k.refuseTransactions(kmsg.InitProducerID, kerr.TransactionalIDAuthorizationFailed)
		},
		"interrupted while Kafka is busy": func(k *standIn, init *command) {
			k.refuseRecords(kerr.PolicyViolation, func(*kmsg.ProduceRequest) bool { _ = init.cmd.Process.Signal(syscall.SIGTERM); return true })
		},
	} {
		t.Run(name, func(t *testing.T) {
			k := newStandIn(t, 1)
			open := k.another()
			k.on(open, "BEGIN", "SELECT pg_current_xact_id()")
			init := k.cli("init")
			await(t, "init to wait", func() error { return k.waitsForLock("%pg_create_logical_replication_slot%") })
			fail(k, init)
			k.on(open, "COMMIT")
			if _, said := init.exit(1); !k.hasSlot() || !strings.Contains(said, `Slot "`+k.prefix+`" exists, and makes Postgres keep WAL`) {
				t.Errorf("the slot exists: %t; init says %s", k.hasSlot(), said)
			}
		})
	}
	t.Run("the second database fails", func(t *testing.T) {
		k := newStandIn(t, 1)
		k.database = fmt.Sprintf("}\n  - {name: other, dsn: %q, slot: other, publication: p, outbox: [{table: outbox}]", dsnOf(t, k.admin, "missing"))
		k.ends("init", 1, "shop: slot "+k.prefix+" exists, and makes Postgres keep WAL")
	})
}

func TestPostgresStateBesideKafkaConforms(t *testing.T) {
	statetest.Run(t, func(t *testing.T) statetest.Place {
		return bareWorld(t, newest(t), "", func(c *config.Config) {
			withoutCheckpoints(c)
			c.State.Store = config.StorePostgres
		}).statePlace()
	})
}

func TestBrokersWithoutTransactionsAndCompaction(t *testing.T) {
	k := newStandIn(t, 1)
	k.refuseTransactions(kmsg.FindCoordinator, kerr.InvalidRequest)
	k.refuseTransactions(kmsg.InitProducerID, kerr.InvalidRequest)
	k.refuseSettings("cleanup.policy=compact", "retention.ms=-1")
	k.ends("init", 1, "set state.store to postgres")

	k.rest, k.table, k.database = stateBesideKafka, "on_poison: dead_letter", "retain: {max_bytes: 1GiB}"
	t.Cleanup(func() { k.dropSlot(k.prefix + "_retain") })
	k.ends("init", 0, "wrote the first checkpoint", "walferry_state")
	k.ends("checkpoint save start", 0)
	k.insert("k", "1")
	k.catchUp()
	k.ends("doctor", 0, "set state.dsn to another server")
	k.ends("replay --from start", 0, "1 to replay.")

	k.insert("k", "2")
	k.exec("SELECT pg_replication_slot_advance($1, $2)", k.prefix, k.walEnd())
	k.ends("run", 67, "walferry recover")
	k.ends("recover", 0)
	k.insert("k", "3")
	k.dropSlot(k.prefix)
	k.ends("run", 67, "walferry recover")
	k.ends("recover", 0)
	k.awaitValues("1 2 3")

	large := `"` + strings.Repeat("a", 2000) + `"`
	k.insert("k", large)
	k.kafka = "max_record: 1KiB"
	k.catchUp()
	k.ends("dlq list", 0, "dead letters in table walferry_state.dead_letters: 1")
	k.kafka = ""
	k.ends("dlq retry", 0)
	k.awaitValues("1 2 3 " + large)
	run := k.cli("run")
	k.ends("reconcile", 0)
	k.ends("prune --keep 1ms", 0)
	run.terminate()
	if left := k.query("SELECT count(*)::text FROM outbox"); left != "0" {
		t.Errorf("prune has left %s rows", left)
	}
	if _, err := os.Stat(".checkpoint"); err == nil || k.cluster.TopicInfo("walferry.checkpoints") != nil || k.cluster.TopicInfo("walferry.dead-letters") != nil {
		t.Error("there is state outside Postgres")
	}
	k.ends("drop --yes --tables", 0, "walferry_state")
}

// Unlike a file, Kafka takes the events of several databases, and has the dead letters of consumers.
func TestStateOfSeveralDatabasesBesideKafka(t *testing.T) {
	k, other := newStandIn(t, 1), bareWorld(t, newest(t), "", nil)
	k.rest, k.table, k.kafka = stateBesideKafka, "on_poison: dead_letter", "max_record: 1KiB"
	k.database = fmt.Sprintf("}\n  - {name: other, dsn: %q, slot: %s, publication: p, outbox: [{table: outbox, on_poison: dead_letter}]", other.cfg.Databases[0].DSN.Reveal(), other.prefix)
	k.ends("init --print", 0, `\connect "`+k.prefix+"\"\n-- Checkpoints", `\connect "`+other.prefix+"\"\n-- Checkpoints")
	k.ends("init", 0)
	run := k.cli("run")
	for _, w := range []*world{k.world, other} {
		w.insert("k", `"`+strings.Repeat("a", 2000)+`"`)
		await(t, "a dead letter", func() error {
			if w.query("SELECT count(*)::text FROM walferry_state.dead_letters") != "1" {
				return os.ErrNotExist
			}
			return nil
		})
	}
	run.terminate()
	k.ends("dlq list", 0, "walferry_state.dead_letters: 2")

	client, err := kgo.NewClient(kgo.SeedBrokers(k.cfg.Kafka.Brokers...))
	if err == nil {
		defer client.Close()
		err = k.cluster.CreateTopic("billing.dead", 1, nil)
	}
	if err == nil {
		err = client.ProduceSync(t.Context(), &kgo.Record{Topic: "billing.dead", Headers: []kgo.RecordHeader{{Key: "consume-group", Value: []byte("billing")}}}).FirstErr()
	}
	if err != nil {
		t.Fatal(err)
	}
	k.ends("dlq list billing.dead", 0, "dead letters in topic billing.dead: 1")
}
