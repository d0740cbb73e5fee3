package restart

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestOneReplayCoversAllEntries(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(3), settings: map[string]string{"max_replication_slots": "7"}}) // one is free
	c.started("a1", "b1")
	c.Do(0, "checkpoint save after")
	c.write("a2")
	c.settle()

	c.Do(0, "replay --from start --until after --dry-run", "a: would replay 2", "b: would replay 2", "c: would replay 2")
	c.expectReplayed("", "", "")

	ids := map[string]bool{}
	var names string
	for line := range strings.Lines(c.Do(0, "replay --from start --until after --json")) {
		var result struct {
			Database string
			ID       string `json:"replay_id"`
		}
		c.Check(json.Unmarshal([]byte(line), &result))
		ids[result.ID] = true
		names += result.Database
	}
	if len(ids) != 1 || names != "abc" {
		t.Errorf("got the IDs %v for the entries %q, want one ID for abc", ids, names)
	}
	c.expectReplayed("a1 b1", "a1 b1", "a1 b1")

	c.Do(64, "replay --from after --in-place", "--database '*'")
	c.Do(0, "replay --from after --in-place --database a --database c*")
	c.expectReplayed("a2 a1 b1", "a1 b1", "a2 a1 b1")
	c.expectNothingLeft()

	if got := c.Do(0, "replay window --database b --database c"); strings.Contains(got, "a: ") || !strings.Contains(got, "c: from") {
		t.Errorf("got the windows %s, want those of b and c", got)
	}
}

func TestPrintedEventsNameTheirEntryIfThereAreSeveral(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(2)})
	c.started("a1"+strings.Repeat("!", 100), "b1")

	for flags, want := range map[string]string{"": "aabb", "--from-table": "aaabbb", "--database b": ""} {
		start := "--from start "
		if flags == "--from-table" {
			start = ""
		}
		var got string
		for line := range strings.Lines(c.Do(0, "replay --to stdout "+start+flags)) {
			var event struct{ Database, Topic string }
			c.Check(json.Unmarshal([]byte(line), &event))
			got += event.Database
			if !strings.HasSuffix(event.Topic, event.Database) {
				t.Errorf("%s: got the entry %q for topic %s", flags, event.Database, event.Topic)
			}
		}
		if got != want {
			t.Errorf("%s: got the entries %q, want %q", flags, got, want)
		}
	}
}

func TestEachFormOfTheStartAndTheEnd(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(1)})
	c.started("a1", "a2")
	c.Do(0, "checkpoint save 2h")
	c.Do(0, "checkpoint save middle")
	c.write("a3")
	c.settle()

	positions := map[string]string{}
	printed := func(flags string) (texts string) {
		for line := range strings.Lines(c.Do(0, "replay --to stdout "+flags)) {
			var event struct{ Value, Position string }
			c.Check(json.Unmarshal([]byte(line), &event))
			text := strings.Trim(event.Value, `"`)
			positions[text] = event.Position
			texts += text
		}
		return texts
	}
	printed("--from start")
	lsnOf := func(text string) string { return strings.Join(strings.Split(positions[text], "/")[2:4], "/") }

	for flags, want := range map[string]string{
		"--from start --until middle": "a1a2",
		"--from 2h":                   "a3",
		"--from " + lsnOf("a2"):       "a2a3",
		"--from " + positions["a2"] + " --until " + lsnOf("a3"):    "a2",
		"--from start --until " + positions["a2"]:                  "a1",
		"--from-lsn " + lsnOf("a1") + " --to-lsn " + lsnOf("a3"):   "a1a2",
		"--from start --until " + time.Now().UTC().Format(rfc3339): "a1a2a3",
	} {
		if got := printed(flags); got != want {
			t.Errorf("%s: got %s, want %s", flags, got, want)
		}
	}
	if got := printed("--from-table --from start --until middle"); !strings.HasSuffix(got, "a1a2") {
		t.Errorf("got the rows %s, want those up to a2", got)
	}

	c.Do(1, "replay --from start --until 2h", "time ", "choose a later --until") // two hours ago, and not the name
	c.Do(1, "replay --from middle --until start", "choose a later --until")
	c.Do(1, "replay --from middle --until start --from-table", "choose a later --until")
	c.Do(1, "replay --from 3h", "no checkpoint is saved", "--since")
	c.Do(64, "replay --from start --to middle", "--until")
}

const rfc3339 = time.RFC3339Nano

func TestARefusalOfOneEntryPublishesNothing(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: []site.Source{site.WAL, site.WAL, site.WAL, site.Polling}})
	c.started("a1")
	c.Do(0, "checkpoint forget start --database c")
	c.expire(1)

	said := c.refuse("replay --from start --in-place --pause --database *", "database b: checkpoint", "database c: no checkpoint", "database d: this needs the WAL")
	c.expectReplayed("", "", "", "")
	c.expectNothingLeft()

	advice := c.advice(said)
	c.shell(advice[len(advice)-1]).Exit(0)
	c.expectReplayed("a1", "", "", "")
}

func TestARefusalFirstOffersAllEventsOfAllEntries(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(2)})
	c.started("b1")
	c.expire(1)
	c.write("b2")
	c.settle()

	advice := c.advice(c.refuse("replay --from start --key b"))
	c.shell(advice[0]).Exit(0)
	c.expectReplayed("b1 b2", "b1 b2")
	c.shell(advice[1]).Exit(0) // the nearest range
	c.expectReplayed("b1 b2", "b1 b2 b2")
}

func TestAnLSNIsForOneServer(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(3), apart: 1})
	c.started()
	lsn := c.Query("SELECT pg_current_wal_lsn()")
	c.write("a1")
	c.settle()

	c.refuse("replay --from start --until "+lsn, "different servers")
	said := c.refuse("replay --from "+lsn, "a and c are on different servers")
	c.expectReplayed("", "", "")
	c.shell(c.advice(said)[0]).Exit(0)
	c.expectReplayed("a1", "a1", "")
	c.Do(0, "replay --from start")
	c.expectReplayed("a1 a1", "a1 a1", "a1")
}

func TestASelectionMayMatchInAnyEntry(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(3)})
	a, b := c.entries[0], c.entries[1]
	b.Write("x1")
	c.started("y1")

	c.Do(0, "replay --key x")
	c.expectReplayed("", "x1", "")
	c.refuse("replay --key z", "nothing in the outbox tables matches")

	c.refuse("replay --id "+a.IDOf("y1")+" --id 01a2c5ae-a89c-780a-912f-5710b7aa8460", "has the id")
	c.Do(0, "replay --from start --id "+a.IDOf("y1")+" --id "+b.IDOf("y1"))
	c.expectReplayed("y1", "x1 y1", "")

	b.Exec(`UPDATE outbox SET id = $1 WHERE aggregateid = 'x'`, a.IDOf("y1"))
	c.refuse("replay --in-place --database * --id "+a.IDOf("y1"), "ambiguous")
	c.expectReplayed("y1", "x1 y1", "")
	c.expectNothingLeft()
}

func TestTheRateHoldsForAllEntriesTogether(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(4)})
	c.started("a1")

	// A limit for each entry would let its only event pass at once.
	began := time.Now()
	c.Do(0, "replay --from start --rate 0.25")
	if took := time.Since(began); took < 12*time.Second {
		t.Errorf("4 events took %s, want 4 seconds between any two", took)
	}
}

func TestOneIDResumesEntriesThatHaveNotBegun(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: []site.Source{site.Polling, site.WAL, site.WAL}})
	leader := c.Run()
	c.write("z0")
	c.settle()
	c.AwaitDo(0, "replay --since 1s --dry-run") // the times of a window begin after a minute
	since := time.Now().UTC().Format(rfc3339)
	c.write(versions("a", 30)...)
	c.settle()

	replay := c.Start("replay", "--since", since, "--rate", "2")
	c.awaitReplayed(1, 2)
	for _, r := range c.status()[1:] {
		if len(r.Replays) != 1 || !r.Replays[0].Running {
			t.Errorf("got the replays %v, want one that runs", r.Replays)
		}
	}
	awaitPage(leader, "is running", 2)

	c.kill(replay)
	awaitPage(leader, "was interrupted", 2)
	resume := c.advice(c.Do(0, "status --database c", "was interrupted"))[0]
	c.shell(resume + " --rate 0").Exit(0)

	for entry := range c.entries {
		got := map[string]bool{}
		for _, m := range c.messages(entry, replayed) {
			got[m.Text()] = true
			if !strings.Contains(resume, m.Headers["walferry-replay-id"]) {
				t.Errorf("got the ID %s, want that of %s", m.Headers["walferry-replay-id"], resume)
			}
		}
		delete(got, "z0") // the start is approximate in a table
		if len(got) != 30 {
			t.Errorf("entry %s: got %d events, want 30", nameOf(entry), len(got))
		}
	}
	c.expectNothingLeft()
	awaitPage(leader, "Replay ", 0)
	c.shell(resume).Exit(1, "no interrupted replay")
}

// awaitPage waits until the status page has a text so many times.
func awaitPage(p *site.Process, text string, want int) {
	p.T.Helper()
	site.Await(p.T, text+" on the page", func() error {
		if _, page := p.Get("/"); strings.Count(page, text) != want {
			return fmt.Errorf("got it %d times, want %d", strings.Count(page, text), want)
		}
		return nil
	})
}

func TestStatusForgetsAReplayThatNobodyCanResume(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(1)})
	c.started(versions("a", 30)...)
	replay := c.Start("replay", "--from", "start", "--rate", "1")
	c.awaitReplayed(0, 1)
	c.kill(replay)
	resume := c.advice(c.Do(0, "status", "was interrupted"))[0]

	c.expire(0)
	c.expectNothingLeft()
	refused := c.shell(resume + " --rate 0")
	refused.Exit(1, "outside of what can be replayed")
	c.shell(c.advice(refused.Output())[0]).Exit(0)
	c.awaitReplayed(0, 31)
}
