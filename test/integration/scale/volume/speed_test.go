//go:build speed

package volume

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/memory"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	tableRows    = flag.Int("rows", 2_000_000, "the rows of the large table")
	pairs        = flag.Int("pairs", 3, "how often each binary does a job")
	deletesTopic = flag.Bool("deleted-topic", true, "also repair a deleted topic, which takes longer than reconcile")
	base         = flag.String("base", "143742aa", "the commit to compare with; none if empty")
)

// steadyRate is the number of events a second beside the jobs.
const steadyRate = 1000

// newBusyShop is a deployment with the audit, on a server with the default work_mem and autovacuum.
// With bounds, its table has a partition between each two of them.
func newBusyShop(t *testing.T, bounds []time.Time, keys site.Keys) shop {
	return newBusyShopOn(t, site.PostgresOf(t, "18", servers.PostgresOptions{}), bounds, keys)
}

func newBusyShopOn(t *testing.T, pg *servers.PG, bounds []time.Time, keys site.Keys) shop {
	s := newShopWithTable(t, pg, bounds)
	s.SetUp(withAudit, site.Keys{Table: "order_column: walferry_order"}, keys)
	return s
}

// newShopWithTable is newBusyShopOn before its set-up.
func newShopWithTable(t *testing.T, pg *servers.PG, bounds []time.Time) shop {
	on := site.On(t, pg)
	s := shop{&site.Deployment{Site: on, Source: site.WAL, Broker: brokers.WithLZ4(brokers.Kafka(on))}}
	sql := shopTable
	if len(bounds) > 0 {
		sql += " PARTITION BY RANGE (id)"
	}
	for i := 1; i < len(bounds); i++ {
		sql += fmt.Sprintf("; CREATE TABLE outbox_%d PARTITION OF outbox FOR VALUES FROM ('%012x%020d') TO ('%012x%020d')",
			i, bounds[i-1].UnixMilli(), 0, bounds[i].UnixMilli(), 0)
	}
	s.Exec(sql)
	return s
}

// boundsOf returns whole multiples of a step, which cover a range around now.
func boundsOf(past, future, step time.Duration) (bounds []time.Time) {
	end := time.Now().Add(future + step)
	for at := time.Now().Add(-past).Truncate(step); at.Before(end); at = at.Add(step) {
		bounds = append(bounds, at)
	}
	return bounds
}

// write inserts events at a rate, in 100 transactions a second. stop returns the rate that was reached.
func (s shop) write(rate int) (stop func() float64) {
	const insert = `INSERT INTO outbox (aggregateid, payload)
		SELECT random(1, 10000), to_json(repeat('x', 200)) FROM generate_series(1, $1)`
	conn := s.Connect()
	writing, cancel := context.WithCancel(s.T.Context())
	began := time.Now()
	written := 0
	failed := make(chan error, 1)
	go func() {
		var err error
		for due := began; err == nil && writing.Err() == nil; due = due.Add(time.Second / 100) {
			<-time.After(time.Until(due))
			_, err = conn.Exec(s.T.Context(), insert, rate/100)
			written += rate / 100
		}
		failed <- err
	}()
	return func() float64 {
		cancel()
		s.Check(<-failed)
		return float64(written) / time.Since(began).Seconds()
	}
}

// fillWeek inserts rows whose ages are spread evenly over a week, in transactions of 1,000.
func (s shop) fillWeek(rows int) {
	const batch = 1000
	const insert = `INSERT INTO outbox (id, aggregateid, payload, walferry_order)
		SELECT uuidv7(-age), i % 10000, to_json(repeat('x', 200)), now() - age
		FROM generate_series($1::int, $2::int) i, cast(interval '7 days' * (1 - i / $3::float8) AS interval) age`
	conn := s.Connect()
	for first := 0; first < rows; first += batch {
		_, err := conn.Exec(s.T.Context(), insert, first, first+batch-1, rows)
		s.Check(err)
	}
}

// seconds returns the time of a command, which must succeed. It may be silent for longer than site.Patience.
func (s shop) seconds(args []string, says ...string) float64 {
	s.T.Helper()
	began := time.Now()
	p := s.Start(args...)
	<-p.Done
	took := time.Since(began).Seconds()
	p.Exit(0, says...)
	s.T.Logf("%v took %.1f s:\n%s", args, took, p.Output())
	return took
}

func peakMB(p *site.Process) float64 { return float64(memory.HighWater(p.PID())) / 1e6 }

// TestTimes measures the jobs on a large table, beside 1,000 events a second. It checks only that they succeed.
func TestTimes(t *testing.T) {
	for name, bounds := range map[string][]time.Time{"plain": nil, "partitioned": boundsOf(7*day, day, day)} {
		t.Run(name, func(t *testing.T) {
			s := newBusyShop(t, bounds, site.Keys{Database: "keep: 8d"})
			s.fillWeek(*tableRows)
			s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, payload) SELECT 'rare', i, '1' FROM generate_series(1, 100) i")
			samples := site.Samples{}
			defer samples.Log(t)
			stop := s.write(steadyRate)
			s.measureJobs(samples)
			s.measureLostSlots(samples)
			samples.Add("events a second beside them", stop())
		})
	}
}

// awaitEvents waits in steps, because a backlog may take longer than site.Await allows.
func (s shop) awaitEvents(bridge *site.Process, want int) {
	for bridge.AwaitStatus()["events"].(float64) < float64(want) {
		site.AwaitMore(bridge)
		<-time.After(time.Second)
	}
}

func (s shop) measureJobs(samples site.Samples) {
	s.Exec("ALTER ROLE postgres SET temp_file_limit = '100MB'")
	bridge := s.Run()
	s.awaitEvents(bridge, *tableRows)
	s.CaughtUp()
	samples.Add("reconcile, seconds", s.seconds([]string{"reconcile"})) // beside the bridge's first pass
	samples.Add("prune without an old row, seconds", s.seconds([]string{"prune", "--keep", "8d"}))
	samples.Add("audit, seconds", s.seconds([]string{"audit"}))

	if *deletesTopic {
		_, err := s.kafkaAdmin().DeleteTopic(s.T.Context(), s.Name+".rare")
		s.Check(err)
		samples.Add("repair of a deleted topic with 100 rows, seconds", s.seconds([]string{"repair", "--yes"}, "published 100 rows"))
	}

	samples.Add("run, peak MB", peakMB(bridge))
	bridge.Stop()
	samples.Add("temporary files of Postgres, MB", float64(number(s.Site, "SELECT sum(temp_bytes) FROM pg_stat_database"))/1e6)
}

func (s shop) kafkaAdmin() *kadm.Client {
	client, err := kgo.NewClient(kgo.SeedBrokers(site.Kafka(s.T)...))
	s.Check(err)
	s.T.Cleanup(client.Close)
	return kadm.NewClient(client)
}

// keepRecentRecords deletes the records that the repair of a lost slot would skip by their time. It reads those of
// about the last twelve minutes, but here all records are that young.
func (s shop) keepRecentRecords() {
	const recent = 12 * 60 * steadyRate
	admin := s.kafkaAdmin()
	ends, err := admin.ListEndOffsets(s.T.Context(), s.Topic())
	s.Check(err)
	partitions := int64(len(ends[s.Topic()]))
	var starts kadm.Offsets
	ends.Each(func(end kadm.ListedOffset) {
		starts.AddOffset(end.Topic, end.Partition, max(0, end.Offset-recent/partitions), -1)
	})
	deleted, err := admin.DeleteRecords(s.T.Context(), starts)
	s.Check(errors.Join(err, deleted.Error()))
}

func (s shop) measureLostSlots(samples site.Samples) {
	today := site.Binary(s.T)
	repair := func(binary, tempFileLimit string) float64 {
		s.Exec("ALTER ROLE postgres SET temp_file_limit = '" + tempFileLimit + "'")
		s.Binary = binary
		s.streaming(s.keepRecentRecords)
		s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
		return s.seconds([]string{"repair", "--yes"}, "published")
	}
	if *base == "" {
		samples.Add("repair of a lost slot, seconds", repair(today, "100MB"))
		return
	}
	release := site.Release(s.T, *base)
	for range *pairs {
		now := repair(today, "100MB")
		before := repair(release, "-1")
		samples.Add("repair of a lost slot, seconds", now)
		samples.Add("repair of a lost slot with the base, seconds", before)
		samples.Add("repair of a lost slot, ratio", now/before)
	}
}
