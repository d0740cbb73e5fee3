//go:build speed

package synchronous

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	base  = flag.String("base", "da4b2144", "the commit to compare with")
	pairs = flag.Int("pairs", 4, "how often each version is measured; with a backlog, four times as often")
	rate  = flag.Int("rate", 1000, "events a second in the steady load")

	writeFor = flag.Duration("write", 10*time.Minute, "how long TestCostOfConfirmations writes")
)

// figures are the results of one run, by their names.
type figures map[string]float64

// compare measures today's walferry and the base in turns, after a run that warms the servers up.
func compare(t *testing.T, release string, pairs int, job func(binary string) figures) {
	samples := site.Samples{}
	defer samples.Log(t)
	job(release)
	for pair := range pairs {
		binaries := []string{release, site.Binary(t)}
		if pair%2 == 1 {
			slices.Reverse(binaries)
		}
		found := map[string]figures{}
		for _, binary := range binaries {
			found[binary] = job(binary)
		}
		for name, now := range found[site.Binary(t)] {
			before := found[release][name]
			samples.Add(name, now)
			samples.Add(name+", base", before)
			samples.Add(name+", ratio", now/before)
			samples.Add(name+", difference", now-before)
		}
	}
}

func TestCost(t *testing.T) {
	release := site.Release(t, *base)
	for _, names := range []string{"", "s1", "*"} {
		t.Run("list="+names, func(t *testing.T) {
			c := &cluster{primary: site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"autovacuum": "off", "max_wal_size": "4GB"}})}
			s := site.On(t, c.primary)
			c.Deployment = &site.Deployment{Site: s, Source: site.WAL, Broker: brokers.WithLZ4(brokers.Kafka(s))}
			c.SetUp()
			c.edit("interval: 100ms", "")
			if names != "" {
				c.standby = c.addStandby("s1")
				c.setNames(names)
			}
			// The backlog comes last, because the Site's own slot stays before it.
			t.Run("steady", func(t *testing.T) { compare(t, release, *pairs, c.steady) })
			t.Run("backlog", func(t *testing.T) { compare(t, release, 4**pairs, c.backlog()) })
		})
	}
}

// backlog writes transactions of one event each, which is the worst case for a check of each. Each
// run of the job publishes them from a new copy of the slot.
func (c *cluster) backlog() (job func(binary string) figures) {
	const events = 300_000
	c.Exec(fmt.Sprintf(`DO $$ BEGIN SET synchronous_commit = off; FOR n IN 1..%d LOOP
		INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('backlog', n %% 1000, 'placed', to_jsonb(repeat('x', 200)));
		COMMIT; END LOOP; RESET synchronous_commit; END $$`, events))
	end := c.Query("SELECT pg_logical_emit_message(true, 'end', '')")
	c.AwaitQuery("true", "SELECT coalesce(min(replay_lsn) >= $1, true) FROM pg_stat_replication", end)
	runs := 0
	return func(binary string) figures {
		runs++
		slot := fmt.Sprint(c.Name, "_", runs)
		c.Exec("SELECT pg_copy_logical_replication_slot($1, $2)", c.Name, slot)
		defer c.Exec("SELECT pg_drop_replication_slot($1)", slot)
		c.Configure(fmt.Sprintf("databases: [{name: %[1]s, dsn: '$DSN', slot: %[1]s, publication: p, outbox: [{table: outbox, topic: $NAME.backlog}]}]\n%s\n",
			slot, c.Broker.Keys().Top))
		c.Binary = binary
		began := time.Now()
		c.Do(0, "run --adopt-slot --until-lsn "+end)
		return figures{"events a second": events / time.Since(began).Seconds()}
	}
}

// steady measures the time from the return of each COMMIT to a consumer, and walferry's CPU time.
func (c *cluster) steady(binary string) figures {
	const writers, duration = 8, 10 * time.Second
	c.Binary = binary
	p := c.Run()
	defer p.Stop()
	c.Write("a1")
	c.CaughtUp()
	consumer, err := kgo.NewClient(kgo.SeedBrokers(c.Broker.Address()), kgo.ConsumeTopics(c.Topic()),
		kgo.ConsumeStartOffset(kgo.NewOffset().AfterMilli(time.Now().UnixMilli())))
	c.Check(err)
	defer consumer.Close()

	committed := make([]time.Time, *rate*int(duration/time.Second))
	arrived := make([]time.Time, len(committed))
	began := time.Now().Add(time.Second)
	var writing sync.WaitGroup
	for writer := range writers {
		conn := c.Connect()
		writing.Go(func() {
			defer func() { _ = conn.Close(c.T.Context()) }()
			for n := writer; n < len(committed); n += writers {
				<-time.After(time.Until(began.Add(time.Duration(n) * time.Second / time.Duration(*rate))))
				if _, err := conn.Exec(c.T.Context(), site.InsertOutbox, fmt.Sprint(n%100), fmt.Sprint(n)); err != nil {
					c.T.Error(err)
				}
				committed[n] = time.Now()
			}
		})
	}
	cpuBefore := c.cpuTime(p)
	ctx, cancel := context.WithTimeout(c.T.Context(), site.Patience)
	defer cancel()
	for got := 0; got < len(arrived); {
		fetches := consumer.PollFetches(ctx)
		now := time.Now()
		c.Check(fetches.Err())
		for record := range fetches.RecordsAll() {
			n, err := strconv.Atoi(string(record.Value))
			c.Check(err)
			arrived[n] = now
			got++
		}
	}
	writing.Wait()

	latencies := make([]float64, len(arrived))
	for n := range latencies {
		latencies[n] = arrived[n].Sub(committed[n]).Seconds() * 1000
	}
	slices.Sort(latencies)
	return figures{
		"median in ms":       latencies[len(latencies)/2],
		"p99 in ms":          latencies[len(latencies)*99/100],
		"CPU in ms a second": float64((c.cpuTime(p) - cpuBefore).Microseconds()) / 1000 / duration.Seconds(),
	}
}

// cpuTime returns for how long the threads of p have run.
func (c *cluster) cpuTime(p *site.Process) (total time.Duration) {
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", p.PID()))
	c.Check(err)
	for _, file := range files {
		text, err := os.ReadFile(file)
		c.Check(err)
		nanoseconds, err := strconv.ParseInt(strings.Fields(string(text))[0], 10, 64)
		c.Check(err)
		total += time.Duration(nanoseconds)
	}
	return total
}

// TestCostOfConfirmations counts the COMMITs that a confirmation delays, and the lines that it makes Postgres log.
func TestCostOfConfirmations(t *testing.T) {
	for version, binary := range map[string]string{"base": site.Release(t, *base), "today": site.Binary(t)} {
		for _, names := range []string{"*", "ANY 1 (*)"} {
			t.Run(version+"/"+names, func(t *testing.T) {
				t.Parallel()
				c := &cluster{primary: site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"fsync": "on", "autovacuum": "off"}})}
				s := site.On(t, c.primary)
				c.Deployment = &site.Deployment{Site: s, Source: site.WAL, Broker: brokers.Kafka(s)}
				c.Binary = binary
				c.SetUp()
				c.edit("interval: 100ms", "")

				// Postgres prefers the walsender that has connected first.
				c.Run().AwaitState("streaming")
				c.standby = c.addStandby("s1")
				c.setNames(names)

				conn := c.Connect()
				var commits, slow int
				for began := time.Now(); time.Since(began) < *writeFor; commits++ {
					_, err := conn.Exec(t.Context(), "SELECT pg_log_standby_snapshot()")
					c.Check(err)
					sent := time.Now()
					_, err = conn.Exec(t.Context(), insert("a1"))
					c.Check(err)
					if time.Since(sent) > time.Second {
						slow++
					}
				}
				t.Logf("%d of %d COMMITs have waited over a second; Postgres has logged %d lines about walferry as a standby",
					slow, commits, c.countLoggedConfirmations())
			})
		}
	}
}
