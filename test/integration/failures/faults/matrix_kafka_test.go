//go:build faults

package faults

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/memory"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
	"github.com/walferry/walferry/replication"
)

// loseLeaders kills leaders of partitions, and then restarts all brokers one by one.
func loseLeaders(f *faultRun) {
	cluster := f.threeBrokers()
	w := world.New(f.T, world.Newest(f.T), world.On(cluster.Addrs()...))
	l := f.load(w)
	c := w.Daemon("")
	c.AwaitStreaming()
	l.More(100)
	for range 2 {
		awaitReplicas(f.T, w, cluster)
		f.withoutBroker(l, cluster, leaderOf(f.T, cluster, w.Prefix+".order"), "leader")
	}
	gap := longestGap(f.T, w)
	for _, b := range cluster.Brokers {
		if err := errors.Join(b.Stop(), b.Start(context.Background())); err != nil {
			f.Fatal(err)
		}
		awaitReplicas(f.T, w, cluster)
	}
	stall := gap()
	f.note("rolling restart: stall %s", short(stall))
	f.within("the stall in a rolling restart", stall, 20*time.Second)
	mustStayOneSession(f.T, c, f.verify(l))
}

// withoutBroker kills a broker under load, starts it again once the bridge has recovered, and bounds how long nothing was
// confirmed.
func (f *faultRun) withoutBroker(l *world.Load, cluster *servers.Cluster, broker *servers.Broker, role string) {
	f.Helper()
	gap := longestGap(f.T, l.W)
	end := world.Outage(f.T, broker)
	f.recovered(l.W, time.Now(), l.W.Postgres().InsertLSN())
	l.More(200)
	end()
	awaitReplicas(f.T, l.W, cluster)
	stall := gap()
	f.note("kill -9: stall %s;", short(stall))
	f.within("the stall after kill -9 of the "+role, stall, 20*time.Second)
}

// mustStayOneSession fails if the process had to begin anew, or sent anything twice without that.
func mustStayOneSession(t *testing.T, c *world.Command, duplicates int) {
	t.Helper()
	if n := len(c.LogLines("streaming")); n != 1 || duplicates != 0 {
		t.Errorf("%d sessions and %d duplicates, want 1 and 0", n, duplicates)
	}
}

// withoutMajority takes brokers away for a while. The stream must live, memory must be bounded, and the state must show.
func (f *faultRun) withoutMajority(lost []*servers.Broker, all *servers.Cluster, outageTime time.Duration) {
	f.Helper()
	const timeout = 8 * time.Second
	w := world.New(f.T, world.Newest(f.T), func(cfg *config.Config) {
		world.On(all.Addrs()...)(cfg)
		senderTimeout(cfg, timeout)
	})
	l := f.load(w)
	admin := world.FreeAddr(f.T)
	c := w.Daemon(admin)
	c.AwaitStreaming()
	l.More(200)
	pid := w.Postgres().Walsender()
	// If the brokers go away while a checkpoint is committed, its result is unknown, and the session rightly ends. kafka/hanging-transactions
	// tests that. Here the session must survive, so no checkpoint may be due.
	if !f.exactlyOnce() {
		l.Stop()
		w.AwaitCaughtUp()
	}
	end := world.Outage(f.T, lost...)
	if !f.exactlyOnce() {
		l.Start(f.random)
	}
	awaitStalled(f.T, admin)
	began, lag, middle := time.Now(), statusOf(admin).ConfirmedLag, int64(0)
	for time.Since(began) < outageTime {
		l.More(200)
		// A transaction of Kafka does not outlive this outage, and so neither does the session that has it. While a walsender gets rid of
		// what it sends it reads nothing for half of its timeout: at its start nobody has told it anything yet.
		if since := w.Query("SELECT coalesce(max(extract(epoch FROM clock_timestamp() - coalesce(reply_time, backend_start))), 1000)::int::text FROM pg_stat_replication WHERE pid = $1::int", pid); !f.exactlyOnce() && (len(since) > 1 || since > "8") {
			f.Fatalf("the walsender has not heard from us for %s s", since)
		}
		if middle == 0 && time.Since(began) > outageTime/3 {
			middle = memory.HighWater(c.Cmd.Process.Pid)
		}
	}
	s, peak := statusOf(admin), memory.HighWater(c.Cmd.Process.Pid)
	stalls := s.ConfirmedLag > lag && s.State == monitor.Streaming && strings.Contains(s.Reason, "Kafka does not acknowledge")
	waits := f.exactlyOnce() && s.State == monitor.Waiting && s.Reason != ""
	if s.Ready || !stalls && !waits {
		f.Errorf("status %+v, want a lag of more than %d and the reason why it is not ready", s, lag)
	}
	if code, body := site.Get("http://" + admin + "/readyz"); code != http.StatusServiceUnavailable {
		f.Errorf("/readyz answers %d: %s", code, body)
	}
	if peak > world.MaxRSS || peak > middle+24<<20 {
		f.Errorf("peak memory %d bytes, want at most %d, and what it was at a third of the outage, %d, and 24 MiB", peak, world.MaxRSS, middle)
	}
	if !f.exactlyOnce() && w.Postgres().Walsender() != pid {
		f.Error("another walsender serves the slot")
	}
	end()
	took := f.recovered(w, time.Now(), w.Postgres().InsertLSN())
	f.note("outage %s, VmHWM %d MiB at a third and %d at the end, lag %d MiB", short(time.Since(began)-took), middle>>20, peak>>20, s.ConfirmedLag>>20)
	f.within("to catch up", took, 60*time.Second)
	duplicates := f.verify(l)
	if !f.exactlyOnce() && !f.fellSilent(c) {
		mustStayOneSession(f.T, c, duplicates)
	}
}

// fellSilent reports whether exactly one session has ended, because the server sent nothing. That can follow an outage. If the receive buffer has
// overflowed, the server's kernel sends the dropped segments again when its retransmission timer fires, and that timer doubles while nobody reads.
func (f *faultRun) fellSilent(c *world.Command) bool {
	f.Helper()
	failed := c.LogLines("session failed, trying again")
	if len(failed) != 1 || len(c.LogLines("streaming")) != 2 || !strings.Contains(fmt.Sprint(failed[0]["error"]), replication.ErrSilent.Error()) {
		return false
	}
	f.note("after the outage: %s", failed[0]["error"])
	return true
}

// loseMajority takes two of three brokers away for a minute.
func loseMajority(f *faultRun) {
	cluster := f.threeBrokers()
	f.withoutMajority(cluster.Brokers[1:], cluster, time.Minute)
}

// loseKafka takes all brokers away for two minutes.
func loseKafka(f *faultRun) {
	cluster := f.threeBrokers()
	f.withoutMajority(cluster.Brokers, cluster, 2*time.Minute)
}

// recreateTopic deletes a topic under load and creates it again at once. What it had is gone; what it gets must be a
// stretch of the stream without a hole, up to the end.
func recreateTopic(f *faultRun) {
	f.also("sources/stream", "TestDeletedTopicIsNotCreatedAgain")
	w := world.New(f.T, world.Newest(f.T), nil)
	l := f.load(w)
	admin := w.Kafka().Admin()
	topic := w.Prefix + ".order"
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	l.More(100)
	if _, err := admin.DeleteTopic(f.Context(), topic); err != nil {
		f.Fatal(err)
	}
	world.Await(f.T, "the topic to be created again", func() error {
		_, err := admin.CreateTopic(f.Context(), 3, -1, nil, topic)
		return err
	})
	l.More(200)
	l.Stop()
	if stopped := caughtUpOrStopped(w, r); stopped != nil {
		f.note("stopped: %v", stopped)
		w.Run("")
		w.AwaitCaughtUp()
	} else {
		f.note("went on in session %d", r.Bridge.Status().Sessions)
	}
	f.mustHaveNoHole(w, topic)
}

// mustHaveNoHole fails unless each partition of a topic holds the end of the stream, from some event on.
func (f *faultRun) mustHaveNoHole(w *world.World, topic string) {
	f.Helper()
	type partition struct{ ids, want []string }
	partitions, home, seen := map[int32]*partition{}, map[string]int32{}, map[string]bool{}
	w.EachRecord(func(r *kgo.Record) {
		id := world.Header(r, "id")
		if r.Topic == topic {
			home[string(r.Key)] = r.Partition
			p := partitions[r.Partition]
			if p == nil {
				p = &partition{}
				partitions[r.Partition] = p
			}
			f.events++
			if seen[id] {
				f.duplicates++
				return
			}
			seen[id] = true
			p.ids = append(p.ids, id)
		}
	})
	eachTruth(w, func(id string, d delivery) {
		if p, ok := home[d.key]; ok && d.topic == topic {
			partitions[p].want = append(partitions[p].want, id)
		}
	})
	for n, p := range partitions {
		if len(p.ids) > len(p.want) || !slices.Equal(p.ids, p.want[len(p.want)-len(p.ids):]) {
			f.Errorf("partition %d: its %d events are not the end of the %d that were written", n, len(p.ids), len(p.want))
		}
	}
	if f.events == 0 {
		f.Error("nothing is in the new topic")
	}
}

// missingTopic starts without the topic.
func missingTopic(f *faultRun) {
	f.also("sources/stream", "TestTopicsThatMayNotBeCreated")
	w := world.New(f.T, world.Newest(f.T), nil)
	w.Cfg.Kafka.Topics.Create = false
	w.Insert("k", "1")
	written := w.Postgres().InsertLSN()
	if stderr := awaitHalt(world.Walferry(f.T, "run", "--config", w.ConfigFile(""))); !strings.Contains(stderr, "--create --topic "+w.Prefix+".order") {
		f.Errorf("it does not say how to create the topic:\n%s", stderr)
	}
	w.Postgres().MustNotReach(written)
	if _, err := w.Kafka().Admin().CreateTopic(f.Context(), 1, 1, nil, w.Prefix+".order"); err != nil {
		f.Fatal(err)
	}
	w.AwaitCaughtUp()
}

// messageTooLarge has an event under load that only the brokers refuse.
func messageTooLarge(f *faultRun) {
	w := world.New(f.T, world.Newest(f.T), nil)
	l := f.load(w)
	admin := w.Kafka().Admin()
	const neighbours, limit = 20, "102400"
	small := limit
	if _, err := admin.CreateTopic(f.Context(), 1, -1, map[string]*string{"max.message.bytes": &small}, w.Prefix+".big"); err != nil {
		f.Fatal(err)
	}
	big := func(payload string) []world.Content {
		return w.Emit("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('big', 'k', 'T', to_jsonb($1::text)) RETURNING id::text, aggregateid, payload #>> '{}'", payload)
	}
	want := map[string]world.Content{}
	keep := func(events []world.Content) {
		for _, e := range events {
			want[e.ID] = e
		}
	}
	c := w.Daemon("")
	c.AwaitStreaming()
	l.More(50)
	before := w.Postgres().InsertLSN()
	for i := range neighbours {
		keep(big(fmt.Sprint("before ", i)))
	}
	culprit := big(world.Noise(300_000, 7)) // does not compress
	keep(culprit)
	for i := range neighbours {
		keep(big(fmt.Sprint("behind ", i)))
	}
	// What is refused is a batch: the error names its first event, which is the large one or before it.
	w.Postgres().MustNotConfirm(before, halts(c, 65))
	w.Postgres().MustNotConfirm(before, halts(w.Daemon(""), 65))
	l.More(50)
	raised := "1048588"
	if _, err := admin.AlterTopicConfigs(f.Context(), []kadm.AlterConfig{{Op: kadm.SetConfig, Name: "max.message.bytes", Value: &raised}}, w.Prefix+".big"); err != nil {
		f.Fatal(err)
	}
	w.Daemon("")
	l.Stop()
	w.AwaitCaughtUp()
	copies := map[string]int{}
	w.EachRecord(func(r *kgo.Record) {
		if r.Topic != w.Prefix+".big" {
			return
		}
		id := world.Header(r, "id")
		copies[id]++
		if e := want[id]; e.Value != strings.Trim(string(r.Value), `"`) && e.Value != string(r.Value) {
			f.Errorf("event %s is altered", id)
		}
	})
	if len(copies) != len(want) || copies[culprit[0].ID] != 1 {
		f.Errorf("%d of %d events are in the topic, the large one %d times", len(copies), len(want), copies[culprit[0].ID])
	}
	f.verifyBut(l, "big")
}

// loseACL takes the right to write away from a bridge that runs, and gives it back.
func loseACL(f *faultRun) {
	broker, err := servers.Kafka(context.Background(), servers.KafkaOptions{
		Listeners: map[string]string{"SCRAM": "SASL_PLAINTEXT"},
		Properties: map[string]string{
			"authorizer.class.name":                              "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
			"listener.name.scram.sasl.enabled.mechanisms":        "SCRAM-SHA-512",
			"listener.name.scram.scram-sha-512.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
		},
		FormatArgs: []string{"--add-scram", "SCRAM-SHA-512=[name=limited,password=" + world.SecretPassword + "]"},
	})
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { _ = broker.Close() })
	w := world.New(f.T, world.Newest(f.T), world.On(broker.Addr()))
	l := f.load(w)
	admin := adminOf(f.T, broker.Addr())
	var topics []string
	for _, kind := range world.LedgerTypes {
		topics = append(topics, w.Prefix+"."+kind)
	}
	to := func(acls *kadm.ACLBuilder, operations ...kadm.ACLOperation) *kadm.ACLBuilder {
		return acls.ResourcePatternType(kadm.ACLPatternLiteral).Operations(operations...).Allow("User:limited").AllowHosts()
	}
	topicACLs := to(kadm.NewACLs().Topics(topics...), kadm.OpWrite, kadm.OpDescribe)
	idACLs := to(kadm.NewACLs().TransactionalIDs("*"), kadm.OpWrite, kadm.OpDescribe)
	grant(f.T, admin, to(kadm.NewACLs().Topics(w.Cfg.Checkpoint.Topic), kadm.OpRead, kadm.OpWrite, kadm.OpDescribe, kadm.OpDescribeConfigs))
	grant(f.T, admin, topicACLs)
	grant(f.T, admin, idACLs)
	secured := world.KafkaConfig(f.T, broker.ListenerAddr("SCRAM"), world.SaslKeys("SCRAM-SHA-512", "limited", world.SecretPassword))
	run := func() *world.Running {
		o := w.Options("", zerolog.InfoLevel)
		o.Kafka = secured
		return w.Start(o)
	}
	r := run()
	for _, lost := range []struct {
		acls        *kadm.ACLBuilder
		error, hint string
	}{
		{topicACLs, "TOPIC_AUTHORIZATION_FAILED", "grant the client WRITE, DESCRIBE"},
		{idACLs, "TRANSACTIONAL_ID_AUTHORIZATION_FAILED", "grant the client WRITE on transactional IDs"},
	} {
		r.AwaitState(monitor.Streaming)
		l.More(100)
		if _, err := admin.DeleteACLs(f.Context(), lost.acls); err != nil {
			f.Fatal(err)
		}
		began := time.Now()
		if lost.acls == idACLs { // only a new bridge stops for that
			world.Await(f.T, "a retry", func() error {
				if s := r.Bridge.Status(); s.State != monitor.Waiting || !strings.Contains(s.Reason, lost.error) {
					return fmt.Errorf("%s: %s", s.State, s.Reason)
				}
				return nil
			})
			r.Drain()
		} else {
			r.MustStop(bridge.Fatal, lost.error, lost.hint)
		}
		f.note("%s: stopped after %s", lost.error, short(time.Since(began)))
		w.Postgres().AwaitNoWalsender()
		confirmed := w.Postgres().Confirmed()
		l.More(50)
		run().MustStop(bridge.Fatal, "AUTHORIZATION_FAILED", lost.hint)
		if now := w.Postgres().Confirmed(); now != confirmed {
			f.Errorf("%s is confirmed without the right to write, it was %s", now, confirmed)
		}
		grant(f.T, admin, lost.acls)
		granted := time.Now()
		r = run()
		f.recovered(w, granted, w.Postgres().InsertLSN())
	}
	f.verify(l)
}

// loseCoordinator kills the coordinator of the bridge's transactions while they come and go, and then has the bridge stand
// still for so long that the brokers abort the one that is open.
func loseCoordinator(f *faultRun) {
	cluster := f.threeBrokers()
	w := world.New(f.T, world.Newest(f.T), world.On(cluster.Addrs()...))
	l := f.load(w)
	c := w.Daemon("")
	c.AwaitStreaming()
	admin, id := adminOf(f.T, cluster.Addrs()...), w.Kafka().TransactionalID()
	for range 3 {
		l.More(f.random.IntN(200))
		coordinators := admin.FindTxnCoordinators(f.Context(), id)
		at := slices.IndexFunc(cluster.Brokers, func(b *servers.Broker) bool { return int32(b.ID()) == coordinators[id].NodeID })
		if at < 0 {
			f.Fatalf("no coordinator of %s: %v", id, coordinators[id].Err)
		}
		f.withoutBroker(l, cluster, cluster.Brokers[at], "coordinator")
	}
	l.More(50)
	signal(c, syscall.SIGSTOP)
	frozen := time.Now()
	var held time.Duration
	for time.Since(frozen) < 45*time.Second { // the walsender waits for a minute
		l.More(50)
		if uncommitted(f.T, admin, w) {
			held = time.Since(frozen)
		}
	}
	signal(c, syscall.SIGCONT)
	f.recovered(w, time.Now(), w.Postgres().InsertLSN())
	f.note("frozen for %s, which held committed readers up for %s", short(time.Since(frozen)), short(held))
	f.within("readers of what is committed were held up", held, 42*time.Second)
	f.verify(l)
}

// loseMarkers kills the only broker while commits are on their way, and the session with it. When the broker comes back its partitions
// have no leader for a moment, in which it forgets the markers of what is committed (KAFKA-20734).
func loseMarkers(f *faultRun) {
	broker := world.BreakableKafka(f.T)
	w := world.New(f.T, world.Newest(f.T), world.On(broker.Addr()))
	l := f.load(w)
	admin := world.FreeAddr(f.T)
	c := w.Daemon(admin)
	c.AwaitStreaming()
	for range 12 {
		l.More(30)
		end := world.Outage(f.T, broker)
		awaitStalled(f.T, admin)
		if pid := w.Postgres().Walsender(); pid != "" {
			w.Query("SELECT pg_terminate_backend($1::int)::text", pid)
		}
		<-time.After(time.Duration(f.random.IntN(2000)) * time.Millisecond) // what the controller knows of the broker then differs
		end()
		f.recovered(w, time.Now(), w.Postgres().InsertLSN())
	}
	f.verify(l)
	f.note("%d transactions hung", len(c.LogLines("completed a committed transaction whose marker was missing on these partitions (KAFKA-20734)")))
}
