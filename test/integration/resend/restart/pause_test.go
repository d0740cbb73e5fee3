package restart

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/site"
)

const (
	restart  = "replay --from start --in-place --pause"
	oldValue = "a key can end with an old value"
)

// slowly starts a replay of the first entry, and waits for its first events.
func (c *cluster) slowly(line string) *site.Process {
	c.T.Helper()
	before := len(c.messages(0, replayed))
	replay := c.Start(strings.Fields(line + " --rate 2")...)
	c.awaitReplayed(0, before+1)
	return replay
}

func TestAPauseLeavesTheNewestEventsLast(t *testing.T) {
	t.Parallel()
	for name, broker := range map[string]func(*site.Site) site.Broker{"kafka": brokers.Kafka, "file": brokers.File} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, layout{sources: wal(1), broker: broker})
			c.started(versions("ab", 10)...)

			c.Do(0, restart+" --dry-run", "would pause", "would replay 20")
			replay := c.slowly(restart)
			c.write("a99")
			if pause := c.status()[0].Pause; pause == nil || !strings.Contains(replay.Output(), pause.Reason+":") {
				t.Errorf("got the pause %v, want one that names the replay of %s", pause, replay.Output())
			}
			replay.Exit(0, "replayed 20 events", "resumed")

			c.settle()
			c.expectLast("a99 b10")
			c.expectNothingLeft()
			if strings.Contains(replay.Output(), oldValue) {
				t.Errorf("got a warning about the order: %s", replay.Output())
			}
		})
	}
}

func TestWithoutAPauseTheRiskIsSaidBeforehand(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(1)})
	c.started(versions("a", 30)...)

	c.Do(0, "replay --from start --in-place --dry-run", oldValue, "--pause")
	c.Do(0, "replay --key a --in-place --dry-run --json", oldValue)
	if said := c.Do(0, "replay --from start --dry-run"); strings.Contains(said, oldValue) {
		t.Errorf("got a warning for a topic of its own: %s", said)
	}

	replay := c.slowly("replay --from start --in-place")
	replay.AwaitOutput(oldValue)
	c.write("a99") // the leader keeps publishing
	c.settle()
	c.kill(replay)

	c.Do(0, "pause")
	if said := c.Do(0, "replay --from start --in-place --dry-run", oldValue); strings.Contains(said, "--pause") {
		t.Errorf("got the advice to pause during a pause: %s", said)
	}
}

func TestAPersonsPauseStays(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(1)})
	c.started(versions("a", 20)...)
	expectPause := func(reason string) {
		t.Helper()
		if pause := c.status()[0].Pause; pause == nil || pause.Reason != reason || pause.Replay != nil {
			t.Fatalf("got the pause %v, want a person's with the reason %q", pause, reason)
		}
	}

	c.Do(0, "pause --reason mine")
	c.write("a98")
	c.Do(0, restart, "replayed 20 events", "stays paused")
	expectPause("mine")
	c.Do(0, "resume")
	c.settle()

	replay := c.slowly(restart)
	c.Do(0, "pause", "took over the pause of replay")
	replay.Exit(0, "stays paused")
	expectPause("")
	c.expectLast("a98")
}

func TestAReplayFailsIfItsPauseIsLifted(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(1)})
	c.started(versions("ab", 30)...)

	replay := c.slowly(restart)
	c.write("a99")
	c.Do(0, "resume", "is not complete", "--resume")
	replay.Exit(1, "the pause was lifted")
	c.write("b99")
	c.settle()

	c.shell(c.advice(replay.Output())[0]+" --rate 0").Exit(0, "paused until", "resumed")
	c.expectLast("a99 b99")
	c.expectNothingLeft()
}

func TestAFailureLiftsThePauseOnlyBeforeTheFirstRecord(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(1)})
	leader := c.started(versions("a", 30)...)

	leader.Signal(syscall.SIGSTOP) // so the pause takes no effect
	replay := c.Start(strings.Fields(restart)...)
	site.Await(t, "the pause", func() error {
		if !strings.Contains(c.Do(0, "status --ignore-halt --timeout 20s"), "paused since") {
			return fmt.Errorf("it is not stored: %s", replay.Output())
		}
		return nil
	})
	replay.Signal(syscall.SIGINT)
	replay.Exit(1, "resumed, because nothing was replayed", "start it again")
	leader.Signal(syscall.SIGCONT)
	c.expectNothingLeft()
	c.expectReplayed("")

	replay = c.slowly(restart)
	c.write("a99")
	replay.Signal(syscall.SIGINT)
	bothWays := []string{"walferry replay --resume", "`walferry resume` ends the pause, and leaves old values last"}
	replay.Exit(1, bothWays...)
	resume := c.advice(c.AwaitDo(0, "status", append(bothWays, "a: paused")...))[0]
	awaitPage(leader, "leaves old values last", 1)

	// The old values are out already, so a failure of the next command must not lift the pause.
	c.shell(resume + " --timeout 1ms").Exit(1)
	c.refuse(restart+" --key none", "nothing in this range")
	c.Do(0, "status", bothWays...)

	c.shell(resume + " --rate 0").Exit(0)
	c.expectLast("a99")
	c.expectNothingLeft()
}

func TestOnlyAReplayOfAllItsEventsTakesOverAPause(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(1)})
	c.started(versions("ab", 30)...)
	c.Do(0, "checkpoint save later")

	replay := c.slowly(restart)
	c.refuse(restart, "another walferry")
	c.kill(replay)

	c.Do(0, "replay --key a --in-place --pause", "stays paused", "--resume")
	c.Do(0, "replay --from later --in-place --pause", "stays paused")
	c.Do(0, restart, "took over the pause", "resumed")
	c.expectLast("a30 b30")
	c.expectNothingLeft()
}

// A resumed replay sends only its rest, so it must not end the pause of one that has set keys back since.
func TestAnOlderReplayDoesNotCompleteALaterOne(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(1)})
	c.started(append(versions("a", 12), versions("b", 200)...)...)

	older := c.Start(strings.Fields(restart + " --rate 10")...)
	c.awaitReplayed(0, 40)
	c.Do(0, "resume")
	older.Exit(1)
	c.kill(c.slowly(restart))

	c.shell(c.advice(older.Output())[0]+" --rate 0").Exit(0, "stays paused")
	c.shell(c.advice(c.Do(0, "status"))[0]+" --rate 0").Exit(0, "resumed")
	c.expectLast("a12 b200")
	c.expectNothingLeft()

	// After a takeover, only one of the two is offered.
	c.kill(c.slowly(restart))
	c.kill(c.slowly(restart))
	if replays := c.status()[0].Replays; len(replays) != 1 {
		t.Errorf("got the replays %v, want one", replays)
	}
}

func TestARefusedEventThatWaitsIsLeftToTheBridge(t *testing.T) {
	t.Parallel()
	withLetters := site.WAL
	withLetters.Keys.Table = "on_poison: dead_letter"
	c := newCluster(t, layout{sources: []site.Source{withLetters}, broker: brokers.Webhook})
	c.broker.(*brokers.Endpoint).SetJudge(func(_ http.ResponseWriter, _ *http.Request, events []receiver.Event) int {
		if slices.ContainsFunc(events, func(e receiver.Event) bool { return string(e.Key) == "x" }) {
			return http.StatusUnprocessableEntity
		}
		return http.StatusOK
	})
	c.started(versions("ab", 30)...)

	c.kill(c.slowly(restart))
	c.write("x1", "a99")
	c.shell(c.advice(c.Do(0, "status"))[0]+" --rate 0").Exit(0, "resumed", "left to walferry")
	c.settle()
	c.expectLast("a99 b30")
	c.Do(0, "dlq list", c.entries[0].IDOf("x1"))
	c.expectNothingLeft()
}

func TestAPauseNeedsTheOrderOfTheRows(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(1)})
	c.Exec("ALTER TABLE outbox DROP COLUMN walferry_order, ADD COLUMN note text")
	c.started("a1", "a2")
	c.Do(0, "replay --key a --in-place --pause", "concurrent transactions")

	c.Exec(`UPDATE outbox SET note = 'erased' WHERE payload::text = '"a1"'`)
	c.AwaitQuery("1", "SELECT pg_stat_get_tuples_updated('outbox'::regclass)")
	c.refuse("replay --key a --in-place --pause", "order_column")
	c.expectReplayed("a0 a1 a2")
	c.expectNothingLeft()

	c.Do(0, restart+" --key a")
	c.expectLast("a2")
}

func TestThePauseOutlastsItsWAL(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(1)})
	c.started(versions("ab", 30)...)
	c.kill(c.slowly(restart))
	c.expire(0)

	refused := c.shell(c.advice(c.Do(0, "status"))[0] + " --rate 0")
	refused.Exit(1, "outside of what can be replayed", "leaves old values last")
	c.shell(c.advice(refused.Output())[0]).Exit(0, "took over the pause", "if its newest event has no row", "resumed")
	c.expectLast("a30 b30")
	c.expectNothingLeft()
}

// The same command has a later start, which would leave out the keys that the killed one has set back.
func TestTheSameSinceKeepsItsStartAfterAKill(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: []site.Source{site.Polling}, settings: map[string]string{"track_commit_timestamp": "on"}})
	c.started()
	<-time.After(20 * time.Second) // a0 must be before the start, so that commit times bound it
	c.write(versions("a", 40)...)
	written := time.Now()
	c.settle()

	since := time.Since(written).Round(time.Second) + 15*time.Second
	line := fmt.Sprintf("replay --since %s --in-place --pause", since)
	c.kill(c.slowly(line))
	c.Do(0, "status", "replay --from-table --since 20", "leaves old values last")

	<-time.After(time.Until(written.Add(since)))
	c.Do(0, line, "took over the pause", "replayed 40 rows")
	c.expectLast("a40")
	c.expectNothingLeft()
}

func TestAKeyIsRestartedFromTheTable(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: []site.Source{site.Marking, site.Marking}})
	c.started(versions("aS", 30)...)

	c.kill(c.slowly("replay --key S --in-place --pause --database *"))
	said := c.Do(0, "status", "--key KEY", "with your key in place of KEY")
	c.shell(strings.NewReplacer("KEY", "S", "--rate 2", "").Replace(c.advice(said)[0])).Exit(0, "a: took over", "a: replayed 30 rows", "b: replayed 30 rows")
	c.expectLast("a30 S30")
	c.expectNothingLeft()
}

// An update gives an old row the commit time of a new one.
func TestAnUpdatedRowBringsTheLaterRowsOfItsKey(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(1), settings: map[string]string{"track_commit_timestamp": "on"}})
	c.Exec("ALTER TABLE outbox ADD COLUMN note text")
	c.Configure(strings.Replace(c.file(), "table: outbox,", "table: outbox, order_column: walferry_order,", 1))
	c.started("a1", "a2", "a3", "b1", "c1")

	since := time.Now().UTC().Format(rfc3339)
	c.Exec(`UPDATE outbox SET note = 'erased' WHERE payload::text = '"a2"'`)
	c.write("b2")
	c.settle()

	c.Do(0, "replay --from-table --in-place --pause --since "+since, "1 row from before the start is added")
	c.expectReplayed("a2 a3 b2")
}

// The bridge continues after the events that its checkpoint covers, also inside a transaction.
func TestThePartOfATransactionBeforeAHaltIsReplayed(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(1), kafka: "max_record: 10KiB, "})
	leader := c.started("a1", "b1")
	c.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
		VALUES ('order', 'a', 'placed', '"a2"'), ('order', 'x', 'placed', to_jsonb(repeat('x', 20000))), ('order', 'b', 'placed', '"b2"')`)
	leader.AwaitState("failed")

	c.Do(0, restart, "replayed 3 events of 3 transactions")
	c.expectReplayed("a1 a2 b1")
}

// The next leader sends the events after the checkpoint again, but JetStream drops them as repeats.
func TestEventsThatAKilledLeaderHasSentStayLastOnJetStream(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(1), broker: brokers.JetStream})
	c.started("a1").Stop()

	c.Configure(strings.Replace(c.file(), "interval: 100ms", "interval: 1m", 1))
	leader := c.Run()
	leader.AwaitState("streaming")
	c.write("a2")
	c.expectLast("a2")
	leader.Kill()

	c.Do(0, restart)
	c.Run()
	c.write("b1")
	c.expectLast("b1")
	c.expectLast("a2")
}
