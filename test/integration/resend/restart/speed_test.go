//go:build speed

package restart

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/memory"
	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	pairs = flag.Int("pairs", 5, "the number of rounds")
	base  = flag.String("base", "bcf1323e", "the commit to compare with")
)

// fill gives each entry so many events, in transactions of ten, and saves start before them.
func (c *cluster) fill(events int) *site.Process {
	leader := c.started()
	for _, d := range c.entries {
		d.Exec(fmt.Sprintf(`DO $$ BEGIN FOR i IN 1..%d LOOP
			INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
			SELECT 'order', (i * 10 + n) %% 5000, 'placed', jsonb_build_object('text', repeat(md5(i::text), 6)) FROM generate_series(1, 10) AS n;
			COMMIT; END LOOP; END $$`, events/10))
	}
	for _, d := range c.entries {
		d.CaughtUp()
	}
	return leader
}

// timed runs commands with a binary, and returns their seconds and the most megabytes that one has used.
func (c *cluster) timed(binary string, lines ...string) (seconds, megabytes float64) {
	c.Binary = binary
	defer func() { c.Binary = "" }()

	began := time.Now()
	for _, line := range lines {
		p := c.Start(strings.Fields(line)...)
		for !p.Ended() {
			megabytes = max(megabytes, float64(memory.HighWater(p.PID()))/1e6)
			select {
			case <-p.Done:
			case <-time.After(50 * time.Millisecond):
			}
		}
		p.Exit(0)
	}
	return time.Since(began).Seconds(), megabytes
}

func TestTimesOfOneEntry(t *testing.T) {
	release := site.Release(t, *base)
	for _, events := range []int{10, 300_000} {
		t.Run(fmt.Sprint(events), func(t *testing.T) {
			c := newCluster(t, layout{sources: wal(1)})
			c.fill(events)

			samples := site.Samples{}
			for round := range *pairs {
				for _, line := range []string{"replay --from start", "replay --from-table"} {
					seconds := map[string]float64{}
					for _, binary := range [][]string{{"", release}, {release, ""}}[round%2] {
						seconds[binary], _ = c.timed(binary, line)
					}
					samples.Add(line+", seconds", seconds[""])
					samples.Add(line+", speed × "+*base, seconds[release]/seconds[""])
				}
				for _, line := range []string{"replay --from start --in-place", "replay --from-table --since 1h --in-place"} {
					plain, _ := c.timed("", line)
					paused, _ := c.timed("", line+" --pause")
					samples.Add(line+", more seconds with --pause", paused-plain)
				}
			}
			samples.Log(t)
		})
	}
}

func TestTimesOfFiftyEntries(t *testing.T) {
	release := site.Release(t, *base)
	many := map[string]string{"max_replication_slots": "110", "max_wal_senders": "60", "max_connections": "400"}
	for _, events := range []int{10, 2000} {
		t.Run(fmt.Sprint(events), func(t *testing.T) {
			c := newCluster(t, layout{sources: wal(50), settings: many})
			c.fill(events).Stop() // fifty idle bridges would take a part of the cores
			var each []string
			for entry := range c.entries {
				each = append(each, "replay --from start --database "+nameOf(entry))
			}
			c.timed("", "replay --from start") // it creates the topics

			samples := site.Samples{}
			for range *pairs {
				commands, _ := c.timed(release, each...)
				one, megabytes := c.timed("", "replay --from start")
				samples.Add("one command, seconds", one)
				samples.Add("one command, MB", megabytes)
				samples.Add("one command, time × 50 commands of "+*base, one/commands)
			}
			samples.Log(t)
		})
	}
}
