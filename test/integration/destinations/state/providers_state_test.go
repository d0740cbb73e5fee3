package state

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
	"github.com/walferry/walferry/internal/testkit/world"
)

const stateBesideKafka = "state: {store: postgres}\ncheckpoint: {interval: 100ms}"

// refuseTransactions answers a request of that kind with err, if it is for a transaction.
func refuseTransactions(k *world.StandIn, key kmsg.Key, err *kerr.Error) {
	k.Cluster.Fault(kfake.Fault{Keys: []kmsg.Key{key}, Err: err, Count: -1, When: func(request kmsg.Request) bool {
		switch r := request.(type) {
		case *kmsg.FindCoordinatorRequest:
			return r.CoordinatorType == 1
		case *kmsg.InitProducerIDRequest:
			return r.TransactionalID != nil
		}
		return true
	}})
}

func hasSlot(w *world.World) bool {
	return w.Query("SELECT count(*)::text FROM pg_replication_slots WHERE slot_name = $1", w.Prefix) != "0"
}

func TestInitFailsBeforeTheSlot(t *testing.T) {
	const way = "set state.store to postgres"
	old := kversion.Stable()
	old.SetMaxKeyVersion(int16(kmsg.EndTxn), -1)
	for _, test := range []struct {
		name   string
		opts   []kfake.Opt
		refuse func(*world.StandIn)
		says   []string
		hidden bool // doctor cannot find it without writing
	}{
		{name: "no right on the transactional ID", says: []string{"with the prefix walferry.", way, `checkpoint.topic: ""`}, refuse: func(k *world.StandIn) {
			refuseTransactions(k, kmsg.FindCoordinator, kerr.TransactionalIDAuthorizationFailed)
		}},
		{name: "no producer for transactions", says: []string{way}, refuse: func(k *world.StandIn) { refuseTransactions(k, kmsg.InitProducerID, kerr.InvalidRequest) }},
		{name: "no requests for transactions", says: []string{way}, opts: []kfake.Opt{kfake.MaxVersions(old)}, refuse: func(*world.StandIn) {}},
		{name: "no commit", says: []string{way}, hidden: true, refuse: func(k *world.StandIn) { refuseTransactions(k, kmsg.EndTxn, kerr.UnsupportedVersion) }},
		{name: "no compaction", says: []string{way}, refuse: func(k *world.StandIn) { k.RefuseSettings("cleanup.policy=compact") }},
		{name: "no right to write checkpoints", says: []string{"grant the client WRITE"}, hidden: true, refuse: func(k *world.StandIn) {
			k.RefuseRecords(kerr.TopicAuthorizationFailed, func(*kmsg.ProduceRequest) bool { return true })
		}},
		{name: "state in Postgres, and no brokers", says: []string{"kafka.brokers"}, refuse: func(k *world.StandIn) { k.Rest = stateBesideKafka; k.Cluster.Close() }},
	} {
		t.Run(test.name, func(t *testing.T) {
			k := world.NewStandIn(t, 1, test.opts...)
			test.refuse(k)
			defer func() {
				if hasSlot(k.World) {
					t.Error("init has left a slot")
				}
			}()
			k.MustNotSay(k.Ends("init", 1, test.says...), "does not know this error", "keep WAL")
			if !test.hidden {
				k.Ends("doctor", 1, test.says...)
			}
		})
	}
}

func TestInitThatFailsLaterNamesItsSlot(t *testing.T) {
	for name, fail := range map[string]func(*world.StandIn, *world.Command){
		"a right is revoked": func(k *world.StandIn, _ *world.Command) {
			refuseTransactions(k, kmsg.InitProducerID, kerr.TransactionalIDAuthorizationFailed)
		},
		"interrupted while Kafka is busy": func(k *world.StandIn, init *world.Command) {
			k.RefuseRecords(kerr.PolicyViolation, func(*kmsg.ProduceRequest) bool { _ = init.Cmd.Process.Signal(syscall.SIGTERM); return true })
		},
	} {
		t.Run(name, func(t *testing.T) {
			k := world.NewStandIn(t, 1)
			open := k.Postgres().Another()
			k.Postgres().On(open, "BEGIN", "SELECT pg_current_xact_id()")
			init := k.Cli("init")
			world.Await(t, "init to wait", func() error { return k.Postgres().WaitsForLock("%pg_create_logical_replication_slot%") })
			fail(k, init)
			k.Postgres().On(open, "COMMIT")
			if _, said := init.Exit(1); !hasSlot(k.World) || !strings.Contains(said, `Slot "`+k.Prefix+`" exists, and makes Postgres keep WAL`) {
				t.Errorf("the slot exists: %t; init says %s", hasSlot(k.World), said)
			}
		})
	}
	t.Run("the second database fails", func(t *testing.T) {
		k := world.NewStandIn(t, 1)
		k.Database = fmt.Sprintf("}\n  - {name: other, dsn: %q, slot: other, publication: p, outbox: [{table: outbox}]", world.DSNOf(t, k.Admin, "missing"))
		k.Ends("init", 1, "shop: slot "+k.Prefix+" exists, and makes Postgres keep WAL")
	})
}

func TestPostgresStateBesideKafkaConforms(t *testing.T) {
	statetest.Run(t, func(t *testing.T) statetest.Place {
		return statePlace(world.Bare(t, world.Newest(t), "", func(c *config.Config) {
			world.WithoutCheckpoints(c)
			c.State.Store = config.StorePostgres
		}))
	})
}

func TestBrokersWithoutTransactionsAndCompaction(t *testing.T) {
	k := world.NewStandIn(t, 1)
	refuseTransactions(k, kmsg.FindCoordinator, kerr.InvalidRequest)
	refuseTransactions(k, kmsg.InitProducerID, kerr.InvalidRequest)
	k.RefuseSettings("cleanup.policy=compact", "retention.ms=-1")
	k.Ends("init", 1, "set state.store to postgres")

	k.Rest, k.Table, k.Database = stateBesideKafka, "on_poison: dead_letter", "retain: {max_bytes: 1GiB}"
	t.Cleanup(func() { k.Postgres().DropSlot(k.Prefix + "_retain") })
	k.Ends("init --json", 0, "wrote the first checkpoint", "walferry_state")
	k.Ends("checkpoint save start", 0)
	k.Insert("k", "1")
	k.CatchUp()
	k.Ends("doctor", 0, "set state.dsn to another server")
	k.Ends("replay --from start", 0, "1 to replay.")

	k.Insert("k", "2")
	k.Exec("SELECT pg_replication_slot_advance($1, $2)", k.Prefix, k.Postgres().WALEnd())
	k.Ends("run", 67, "walferry repair")
	k.Ends("recover", 0)
	k.Insert("k", "3")
	k.Postgres().DropSlot(k.Prefix)
	k.Ends("run", 67, "walferry repair")
	k.Ends("recover", 0)
	k.AwaitValues("1 2 3")

	large := `"` + strings.Repeat("a", 2000) + `"`
	k.Insert("k", large)
	k.Kafka = "max_record: 1KiB"
	k.CatchUp()
	k.Ends("dlq list", 0, "dead letters in table walferry_state.dead_letters: 1")
	k.Kafka = ""
	k.Ends("dlq retry", 0)
	k.AwaitValues("1 2 3 " + large)
	run := k.Cli("run")
	k.Ends("reconcile", 0)
	k.Ends("prune --keep 1ms", 0)
	run.Terminate()
	if left := k.Query("SELECT count(*)::text FROM outbox"); left != "0" {
		t.Errorf("prune has left %s rows", left)
	}
	if _, err := os.Stat(".checkpoint"); err == nil || k.Cluster.TopicInfo("walferry.checkpoints") != nil || k.Cluster.TopicInfo("walferry.dead-letters") != nil {
		t.Error("there is state outside Postgres")
	}
	k.Ends("drop --yes --tables", 0, "walferry_state")
}

// Unlike a file, Kafka takes the events of several databases, and has the dead letters of consumers.
func TestStateOfSeveralDatabasesBesideKafka(t *testing.T) {
	k, other := world.NewStandIn(t, 1), world.Bare(t, world.Newest(t), "", nil)
	k.Rest, k.Table, k.Kafka = stateBesideKafka, "on_poison: dead_letter", "max_record: 1KiB"
	k.Database = fmt.Sprintf("}\n  - {name: other, dsn: %q, slot: %s, publication: p, outbox: [{table: outbox, on_poison: dead_letter}]", other.Cfg.Databases[0].DSN.Reveal(), other.Prefix)
	k.Ends("init --print", 0, `\connect "`+k.Prefix+"\"\n-- Checkpoints", `\connect "`+other.Prefix+"\"\n-- Checkpoints")
	k.Ends("init", 0)
	run := k.Cli("run")
	for _, w := range []*world.World{k.World, other} {
		w.Insert("k", `"`+strings.Repeat("a", 2000)+`"`)
		world.Await(t, "a dead letter", func() error {
			if w.Query("SELECT count(*)::text FROM walferry_state.dead_letters") != "1" {
				return os.ErrNotExist
			}
			return nil
		})
	}
	run.Terminate()
	k.Ends("dlq list", 0, "walferry_state.dead_letters: 2")

	client, err := kgo.NewClient(kgo.SeedBrokers(k.Cfg.Kafka.Brokers...))
	if err == nil {
		defer client.Close()
		err = k.Cluster.CreateTopic("billing.dead", 1, nil)
	}
	if err == nil {
		err = client.ProduceSync(t.Context(), &kgo.Record{Topic: "billing.dead", Headers: []kgo.RecordHeader{{Key: "consume-group", Value: []byte("billing")}}}).FirstErr()
	}
	if err != nil {
		t.Fatal(err)
	}
	k.Ends("dlq list billing.dead", 0, "dead letters in topic billing.dead: 1")
}
