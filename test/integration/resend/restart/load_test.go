package restart

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// Three databases are written to all the time, and two instances publish them. The replay is killed
// twice, and the leader once.
func TestARestartUnderLoadAndKills(t *testing.T) {
	t.Parallel()
	for name, l := range map[string]layout{
		"kafka":        {sources: wal(3)},
		"exactly once": {sources: wal(3), top: "delivery: exactly_once"},
		"webhook":      {sources: wal(3), broker: brokers.Webhook},
		"poller":       {sources: []site.Source{site.Polling, site.Marking, site.Polling}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			restartUnderLoad(newCluster(t, l))
		})
	}
}

func restartUnderLoad(c *cluster) {
	instances := []*site.Process{c.Run(), c.Run()}
	var loads []*site.Load
	for _, d := range c.entries {
		loads = append(loads, d.Load(site.InsertOutbox, 20))
	}
	c.awaitLive(40)

	polls := c.entries[0].Source.Polls
	command := "walferry replay --in-place --pause --database '*' --since 1h"
	if !polls {
		c.AwaitDo(0, "checkpoint save start --replace")
		command = "walferry replay --in-place --pause --database '*' --from start"
	}

	// These keys get no event after the replay has begun, so only the replay can leave them right.
	var between [][]site.Event
	for version := range 100 {
		for _, d := range c.entries {
			d.Exec(site.InsertOutbox, fmt.Sprint("quiet", version%10), fmt.Sprintf(`{"key":"quiet%d","seq":%d}`, version%10, version))
		}
	}
	c.awaitLive(200)
	for entry := range c.entries {
		between = append(between, c.events(entry, func(m site.Message) bool { return strings.HasPrefix(m.Key, "quiet") }))
	}

	replay := c.shell(command + " --rate 10")
	c.awaitReplayed(0, 15)
	c.kill(replay)
	if !polls {
		command = c.advice(c.Do(0, "status --ignore-halt --database a", "leaves old values last"))[0]
	}

	// The leader of the next database dies at about the time of its pause.
	replay = c.shell(command + " --rate 40")
	replay.AwaitOutput("a: resumed")
	leader := slices.IndexFunc(instances, func(p *site.Process) bool { return !strings.Contains(c.stateOf(p, 2), "standby") })
	instances[max(leader, 0)].Kill()
	c.awaitReplayed(1, 15)
	c.kill(replay)
	c.Run()

	c.shell(command + " --rate 0").Exit(0)
	for entry, load := range loads {
		load.Prove(func() (payloads [][]byte) {
			for _, m := range c.messages(entry, func(m site.Message) bool { return live(m) && !strings.HasPrefix(m.Key, "quiet") }) {
				payloads = append(payloads, []byte(m.Value))
			}
			return payloads
		})
		c.expectNewestLast(entry)

		again := c.events(entry, replayed)
		missing := slices.DeleteFunc(between[entry], func(e site.Event) bool { return slices.Contains(again, e) })
		if len(missing) > 0 {
			c.T.Errorf("entry %s: the replay lacks %v", nameOf(entry), missing)
		}
	}
	c.expectNothingLeft()
}

// stateOf returns the state of an instance for an entry.
func (c *cluster) stateOf(p *site.Process, entry int) string {
	var statuses []struct{ State string }
	_, body := p.Get("/status")
	c.Check(json.Unmarshal([]byte(body), &statuses))
	return statuses[entry].State
}

// awaitLive waits until each entry has published n events, and those of the quiet keys.
func (c *cluster) awaitLive(n int) {
	c.T.Helper()
	for entry, d := range c.entries {
		site.Await(c.T, "published events", func() error {
			quiet := len(c.messages(entry, func(m site.Message) bool { return strings.HasPrefix(m.Key, "quiet") }))
			if fmt.Sprint(quiet) != d.Query("SELECT count(*) FROM outbox WHERE aggregateid LIKE 'quiet%'") {
				return fmt.Errorf("got %d of the quiet keys", quiet)
			}
			if got := len(c.messages(entry, live)); got < n {
				return fmt.Errorf("got %d, want %d", got, n)
			}
			return nil
		})
	}
}

func (c *cluster) events(entry int, wanted func(site.Message) bool) (events []site.Event) {
	for _, m := range c.messages(entry, wanted) {
		var e site.Event
		c.Check(json.Unmarshal([]byte(m.Value), &e))
		events = append(events, e)
	}
	return events
}

// expectNewestLast waits until each key of an entry ends with its newest row. The writers must have stopped.
func (c *cluster) expectNewestLast(entry int) {
	c.T.Helper()
	var newest map[string]int64
	c.Check(json.Unmarshal([]byte(c.entries[entry].Query(`SELECT json_object_agg(aggregateid, seq)
		FROM (SELECT aggregateid, max((payload->>'seq')::bigint) AS seq FROM outbox GROUP BY 1) AS keys`)), &newest))

	site.Await(c.T, "the newest event of each key", func() error {
		last := map[string]int64{}
		for _, e := range c.events(entry, anyMessage) {
			last[e.Key] = e.Seq
		}
		var errs []error
		for key, want := range newest {
			if last[key] != want {
				errs = append(errs, fmt.Errorf("key %s ends with %d, want %d", key, last[key], want))
			}
		}
		slices.SortFunc(errs, func(a, b error) int { return strings.Compare(a.Error(), b.Error()) })
		return errors.Join(errs...)
	})
	c.T.Logf("entry %s: %d keys end with their newest event, after %d replayed records", nameOf(entry), len(newest), len(c.messages(entry, replayed)))
}
