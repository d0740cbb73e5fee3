package synchronous

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestEachKindOfEventWaitsForItsCommit(t *testing.T) {
	t.Parallel()
	const message = `SELECT pg_logical_emit_message(true, 'outbox', '{"id": "m", "aggregatetype": "order", "aggregateid": "a", "payload": "a2"}')`
	kinds := [][]string{
		{insert("a1")},
		{message},
		{"BEGIN", "SAVEPOINT s", insert("a3"), "RELEASE s", "COMMIT"},
		{"SET synchronous_commit = local", "BEGIN", insert("a4"), "PREPARE TRANSACTION 'p'", "SET synchronous_commit = on", "COMMIT PREPARED 'p'"},
	}
	for _, version := range world.OldestAndNewest(servers.PostgresVersions()) {
		t.Run(version, func(t *testing.T) {
			c := newCluster(t, version, "s1", brokers.Kafka, site.Keys{Database: "messages: {prefix: outbox, topic: '$NAME.{aggregatetype}'}"})
			c.usePlainRole()
			c.Exec("ALTER ROLE plain SET wal_sender_timeout = '4s'") // shorter than each wait
			c.openTransaction()
			p := c.Run()
			p.AwaitState("streaming")
			var want string
			for n, statements := range kinds {
				c.stopStandby()
				returned := c.commit(c.Site, statements...)
				c.awaitWait(p, "standby", want)
				c.startStandby()
				c.Check(<-returned)
				want += fmt.Sprint(" a", n+1)
				c.Expect(want)
			}
			c.mustHaveOneSession(p)
		})
	}
}

func TestEachDestinationGetsTheEarlierEvents(t *testing.T) {
	t.Parallel()
	for name, to := range map[string]struct {
		broker func(*site.Site) site.Broker
		keys   site.Keys
	}{
		"kafka":        {broker: brokers.Kafka},
		"exactly once": {brokers.Kafka, site.Keys{Top: "delivery: exactly_once"}},
		"jetstream":    {broker: brokers.JetStream},
		"webhook":      {broker: brokers.Webhook},
		"sqs":          {broker: brokers.SQS},
		"file":         {broker: brokers.File},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, newest, "s1", to.broker, to.keys)
			c.Write("a1")
			c.stopStandby()
			returned := c.commit(c.Site, insert("a2"))
			c.Write("b1") // it is visible, and must not overtake a2
			p := c.Run()
			c.awaitWait(p, "standby", "a1")
			c.AwaitDo(1, "status", "standby_server", "synchronous_standby_names")
			if got := c.gauge(p, "waits_for_standby"); got != "1" {
				t.Errorf("got the gauge %q, want 1", got)
			}
			p.Stop()
			c.Expect("a1")

			p = c.Run()
			c.startStandby()
			c.Check(<-returned)
			c.Expect("a1 a2 b1")
			p.Stop()
			c.Expect("a1 a2 b1")
		})
	}
}

func TestAPromotionLosesNoPublishedEvent(t *testing.T) {
	c := newCluster(t, newest, "s1", brokers.Kafka)
	p := c.Run()
	c.Exec("SET synchronous_commit = on;" + insert("a1"))
	c.stopStandby()
	c.commit(c.Site, insert("a2"))
	c.awaitWait(p, "standby", "a1")
	c.Check(c.primary.Kill())
	p.AwaitState("waiting")
	c.startStandby()
	c.Check(c.standby.Promote(t.Context()))
	c.DSN = c.standby.DSN(c.Name)
	c.AwaitQuery(`"a1"`, "SELECT string_agg(payload::text, ' ') FROM outbox")
	c.Expect("a1")
}

func TestOneOfTwoStandbysIsEnough(t *testing.T) {
	c := newCluster(t, newest, "ANY 1 (s1, s2)", brokers.Kafka)
	c.addStandby("s2")
	c.stopStandby()
	c.Run()
	c.Exec("SET synchronous_commit = on;" + insert("a1"))
	c.Expect("a1")
	c.CaughtUp()
}

func TestALocalCommitWaitsForNoStandby(t *testing.T) {
	c := newCluster(t, newest, "*", brokers.Kafka)
	c.stopStandby()
	c.Run()
	c.Write("a1")
	c.Expect("a1")
	c.CaughtUp()
}

func TestAnEventWaitsForRemoteApply(t *testing.T) {
	c := newCluster(t, newest, "*", brokers.Kafka)
	onStandby := &site.Site{T: t, DSN: c.standby.DSN(c.Name)}
	p := c.Run()
	onStandby.Exec("SELECT pg_wal_replay_pause()")
	onStandby.AwaitQuery("paused", "SELECT pg_get_wal_replay_pause_state()")
	returned := c.commit(c.Site, "SET synchronous_commit = remote_apply", insert("a1"))
	c.awaitWait(p, "standby", "")
	mustWait(t, returned)
	onStandby.Exec("SELECT pg_wal_replay_resume()")
	c.Check(<-returned)
	c.Expect("a1")
}

func TestAListThatNamesWalferryWaitsForWalferry(t *testing.T) {
	c := newCluster(t, newest, "s1", brokers.Kafka)
	c.setNames(`"walferry/` + c.Name + `"`)
	p := c.Run()
	c.Exec("SET synchronous_commit = on;" + insert("a1"))
	c.Expect("a1")
	p.AwaitOutput("takes walferry for a standby")
	c.Do(1, "doctor", "takes walferry for a standby")
}

// The bridge has published the event, because the list named it. The replay's walsender has another name.
func TestAReplayWaitsForTheCommit(t *testing.T) {
	t.Parallel()
	for _, catchUp := range []string{"catch_up: off", "catch_up: auto, catch_up_after: 256KiB"} {
		t.Run(catchUp, func(t *testing.T) {
			c := newCluster(t, newest, "s1", brokers.Kafka, site.Keys{Database: "retain: {max_bytes: 64MiB}, " + catchUp})
			c.setNames(`FIRST 2 ("walferry/` + c.Name + `", s1)`)
			c.Do(0, "checkpoint save start")
			p := c.Run()
			c.stopStandby()
			returned := c.commit(c.Site, insert("a1"))
			c.Exec("CREATE TABLE ballast AS SELECT generate_series(1, 50000)")
			c.CaughtUp()
			p.Stop()

			c.setNames("s1")
			replay := c.Start("replay", "--from", "start")
			replay.AwaitOutput("waits for a standby server")
			c.ExpectIn("replay."+c.Topic(), "")
			c.startStandby()
			c.Check(<-returned)
			replay.Exit(0, "replayed 1 event")
			c.ExpectIn("replay."+c.Topic(), "a1")
		})
	}
}

func TestADeferrableRoleWaitsForNoOpenTransaction(t *testing.T) {
	c := newCluster(t, newest, "s1", brokers.Kafka)
	c.usePlainRole()
	c.Exec(`ALTER ROLE plain SET default_transaction_isolation = serializable;
		ALTER ROLE plain SET default_transaction_read_only = on; ALTER ROLE plain SET default_transaction_deferrable = on`)
	c.Run().AwaitState("streaming")
	_, err := c.Connect().Exec(t.Context(), "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1")
	c.Check(err)
	c.Write("a1")
	c.Expect("a1")
}

func TestAFullServer(t *testing.T) {
	c := newCluster(t, newest, "s1", brokers.Kafka)
	c.usePlainRole()
	p := c.Run()
	p.AwaitState("streaming")
	c.Exec("ALTER ROLE plain CONNECTION LIMIT 0")
	c.Exec("SET synchronous_commit = on;" + insert("a1"))
	c.Expect("a1")
	c.CaughtUp()

	c.Exec("SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = 'plain' AND backend_type = 'client backend'")
	c.Write("a2")
	c.awaitWait(p, "postgres", "a1")
	p.AwaitState("streaming", "too many connections")
	c.Exec("ALTER ROLE plain CONNECTION LIMIT -1")
	c.Expect("a1 a2")
	c.mustHaveOneSession(p)
}

func TestFiftyEntriesNeedNoFurtherConnection(t *testing.T) {
	t.Parallel()
	const entries = 50
	settings := map[string]string{"max_connections": "200", "max_replication_slots": "60", "max_wal_senders": "60"}
	c := &cluster{primary: site.Postgres(t, servers.PostgresOptions{Settings: settings})}
	s := site.On(t, c.primary)
	c.Deployment = &site.Deployment{Site: s, Source: site.WAL, Broker: brokers.Kafka(s)}
	var list, inserts, want []string
	for n := range entries {
		const entry = "{name: e%[1]d, dsn: '$DSN', slot: $NAME_%[1]d, publication: p%[1]d, outbox: [{table: outbox%[1]d, topic: $NAME.order}]}"
		list = append(list, fmt.Sprintf(entry, n))
		inserts = append(inserts, strings.Replace(insert("a1"), "outbox", fmt.Sprint("outbox", n), 1))
		want = append(want, "a1")
	}
	c.Configure(fmt.Sprintf("databases: [%s]\n%s\n", strings.Join(list, ", "), c.Broker.Keys().Top))
	c.Do(0, "init")
	c.standby = c.addStandby("s1")
	c.setNames("*")
	p := c.Run()
	c.AwaitQuery(fmt.Sprint(entries), "SELECT count(*) FROM pg_replication_slots WHERE active AND slot_type = 'logical'")

	c.stopStandby()
	returned := c.commit(c.Site, strings.Join(inserts, ";"))
	c.awaitWait(p, "standby", "")
	// The guard has one of its own while it looks for the cause of a stall.
	c.AwaitQuery(fmt.Sprint(entries), "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'walferry' AND query !~ 'walferry:transactions'")
	mustWait(t, returned)
	c.startStandby()
	c.Check(<-returned)
	c.Expect(strings.Join(want, " "))
	c.AwaitQuery("true", "SELECT min(confirmed_flush_lsn) >= $1 FROM pg_replication_slots", c.Query("SELECT pg_current_wal_lsn()"))
}

func TestTheStateOnTheSameServerWaitsToo(t *testing.T) {
	c := newCluster(t, newest, "*", brokers.File)
	c.Exec("ALTER DATABASE " + c.Name + " SET synchronous_commit = on")
	p := c.Run()
	p.AwaitState("streaming")
	c.CaughtUp()
	c.stopStandby()
	before := c.Query("SELECT pg_current_wal_lsn()")
	c.Exec("SET synchronous_commit = local;" + insert("a1"))
	returned := c.commit(c.Site, insert("a2"))
	c.awaitWait(p, "standby", "a1")
	c.AwaitDo(1, "status", "standby_server")
	// The session gives its checkpoint up, and the next one waits for the store.
	c.AwaitDo(1, "status", "standby_server", "the checkpoint waits for a standby server")
	if got := c.gauge(p, "waits_for_standby"); got != "1" {
		t.Errorf("got the gauge %q, want 1", got)
	}
	pause := c.Start("pause")
	c.AwaitQuery("true", "SELECT count(*) >= 2"+waiting+" AND application_name LIKE 'walferry%'") // the checkpoint and the pause
	if c.Query("SELECT confirmed_flush_lsn > $1 FROM pg_replication_slots WHERE slot_name = $2", before, c.Name) == "true" {
		t.Error("an event is confirmed, although no standby server has its checkpoint")
	}
	if pause.Ended() {
		t.Errorf("the pause has ended without a standby server: %s", pause.Output())
	}
	mustWait(t, returned)
	c.startStandby()
	c.Check(<-returned)
	pause.Exit(0)
	c.Do(0, "resume")
	c.Expect("a1 a2")
}

func TestAShutdownDrains(t *testing.T) {
	t.Parallel()
	for _, names := range []string{"s1", "*"} {
		t.Run(names, func(t *testing.T) {
			c := newCluster(t, newest, names, brokers.Kafka, site.Keys{Database: "shutdown_grace: 2m"})
			p := c.Run()
			p.AwaitState("streaming")
			c.openTransaction()
			p.Signal(syscall.SIGSTOP)
			c.Exec("SET synchronous_commit = on;" + insert("a1"))
			stopped := make(chan error, 1)
			go func() { stopped <- c.primary.Stop("fast") }()
			site.Await(t, "the shutdown", func() error {
				if !strings.Contains(c.primary.Log(), "shutting down") {
					return fmt.Errorf("it has not begun")
				}
				return nil
			})
			p.Signal(syscall.SIGCONT)
			c.Check(<-stopped)
			c.Expect("a1")
		})
	}
}

func TestAShutdownPublishesNoEventThatWaited(t *testing.T) {
	c := newCluster(t, newest, "s1", brokers.Kafka)
	p := c.Run()
	c.stopStandby()
	c.commit(c.Site, insert("a1"))
	c.awaitWait(p, "standby", "")
	c.Check(c.primary.Stop("fast"))
	p.AwaitState("waiting")
	c.Expect("")
}

// The new primary has no slot, so the former one must have sent everything.
func TestASwitchoverUnderLoad(t *testing.T) {
	c := newCluster(t, newest, "*", brokers.Kafka)
	c.Exec("ALTER DATABASE " + c.Name + " SET synchronous_commit = on")
	c.edit(fmt.Sprint("127.0.0.1:", c.primary.Port()), fmt.Sprintf("127.0.0.1:%d,127.0.0.1:%d", c.primary.Port(), c.standby.Port()))
	p := c.Run("--recover")
	load := c.Load(site.InsertOutbox, 500)
	site.AwaitMore(p)
	site.AwaitMore(p)
	c.Check(c.primary.SwitchOver(t.Context(), c.standby, servers.StandbyOptions{Slot: "s0"}))
	load.Stop()
	c.DSN = c.standby.DSN(c.Name)
	load.Prove(c.Payloads)
	p.AwaitState("streaming")
	ids := map[string]bool{}
	for _, m := range c.Broker.Messages() {
		ids[m.Headers["id"]] = true
	}
	c.AwaitQuery(fmt.Sprint(len(ids)), "SELECT count(*) FROM outbox")
}
