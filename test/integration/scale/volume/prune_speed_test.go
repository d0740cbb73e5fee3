//go:build speed

package volume

import (
	"context"
	"flag"
	"fmt"
	"os/exec"
	"regexp"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var partitionRows = flag.Int("partition-rows", 5_000_000, "the rows of the partition that is dropped")

// adopt writes rows whose ages are spread evenly over a range, and settles them. The audit then verifies them as if they
// had been published, which would take much longer.
func (s shop) adopt(rows int, oldest, newest time.Duration) {
	const batch = 100_000
	const insert = `INSERT INTO outbox (id, aggregateid, payload, n)
		SELECT (lpad(to_hex($1::bigint + i * $2::bigint / $3::bigint), 12, '0') || '7' || lpad(to_hex(i), 19, '0'))::uuid,
			i % 10000, ('"' || repeat('x', 200) || '"')::json, i
		FROM generate_series($4::bigint, least($5::bigint, $3) - 1) i`
	s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
	from := time.Now().Add(-oldest).UnixMilli()
	for first := 0; first < rows; first += batch {
		s.Exec(insert, from, (oldest - newest).Milliseconds(), rows, first, first+batch)
	}
	s.vacuum()
	gap := regexp.MustCompile(`gap-\d+-\d+`).FindString(s.Do(0, "init --accept-gap"))
	s.streaming(func() { s.seconds([]string{"settle", "--assume-delivered", "--gap", gap}) })
}

// vacuum returns its time in seconds.
func (s shop) vacuum() float64 {
	began := time.Now()
	_, err := s.Connect().Exec(s.T.Context(), "VACUUM (ANALYZE, INDEX_CLEANUP ON) outbox")
	s.Check(err)
	return time.Since(began).Seconds()
}

// TestCostWithoutPartitions measures the hourly upkeep of a table with the rows of a week.
func TestCostWithoutPartitions(t *testing.T) {
	pg := site.PostgresOf(t, "18", servers.PostgresOptions{Settings: map[string]string{"autovacuum": "off"}})
	s := newBusyShopOn(t, pg, nil, site.Keys{})
	began := time.Now()
	s.adopt(*tableRows, 7*day, 0)
	samples := site.Samples{}
	defer samples.Log(t)
	samples.Add("table and index, GB", float64(number(s.Site, "SELECT pg_total_relation_size('outbox')"))/1e9)
	s.streaming(func() {
		stop := s.write(steadyRate)
		for hour := range time.Duration(*pairs) {
			keep := 7*day + time.Since(began) - (hour+1)*time.Hour
			samples.Add("prune of an hour's rows, seconds", s.seconds([]string{"prune", "--keep", keep.Round(time.Second).String()}))
			samples.Add("VACUUM afterwards, seconds", s.vacuum())
		}
		samples.Add("events a second beside them", stop())
	})
}

// TestCostOfADrop lets each binary drop the same partition, in a copy of the server's files. Those have the state too.
func TestCostOfADrop(t *testing.T) {
	pg := site.PostgresOf(t, "18", servers.PostgresOptions{Settings: map[string]string{"autovacuum": "off"}})
	on := site.On(t, pg)
	s := shop{&site.Deployment{Site: on, Source: site.WAL, Broker: brokers.Webhook(on)}}
	s.Exec(shopTable + fmt.Sprintf(` PARTITION BY RANGE (id); CREATE TABLE outbox_rest PARTITION OF outbox DEFAULT;
		CREATE TABLE outbox_1 PARTITION OF outbox FOR VALUES FROM (MINVALUE) TO ('%012x%020d')`, time.Now().Add(-8*day).UnixMilli(), 0))
	s.SetUp(withAudit)
	s.adopt(*partitionRows, 10*day, 9*day)
	s.streaming(func() { s.seconds([]string{"audit"}) }) // so that no pass runs beside the drops
	whileStopped := func(script string) {
		s.Exec("SELECT") // ends the session of Site.Query
		s.Check(pg.Stop("fast"))
		s.Check(exec.CommandContext(t.Context(), "sh", "-ec", script, "sh", pg.DataDir()).Run())
		s.Check(pg.Start(t.Context()))
	}
	whileStopped(`cp -a "$1" "$1.copy"`)
	measure := func(binary string, job func() float64) (result float64) {
		whileStopped(`rm -r "$1"; cp -a "$1.copy" "$1"`)
		s.Binary = binary
		s.streaming(func() { result = job() })
		return result
	}
	cpuOfDrop := func() float64 {
		before := servers.CPUTime(pg.PID())
		s.seconds([]string{"prune", "--keep", "7d"}, "deleted 0 rows, dropped 1 partition")
		return (servers.CPUTime(pg.PID()) - before).Seconds()
	}

	today := site.Binary(t)
	release := site.Release(t, *base)
	samples := site.Samples{}
	defer samples.Log(t)
	for range *pairs {
		for name, job := range map[string]func() float64{"CPU of Postgres": cpuOfDrop, "wait of an UPDATE": s.waitOfAnUpdate} {
			now := measure(today, job)
			before := measure(release, job)
			samples.Add(name+", seconds", now)
			samples.Add(name+" with the base, seconds", before)
			samples.Add(name+", ratio", now/before)
		}
	}
}

// waitOfAnUpdate returns the time of an UPDATE that begins just after prune has locked the partition.
func (s shop) waitOfAnUpdate() float64 {
	const lockedForDrop = "SELECT count(*) > 0 FROM pg_locks WHERE mode = 'ShareRowExclusiveLock' AND relation = to_regclass('outbox_1')"
	conn := s.Connect()
	defer conn.Close(context.Background())
	prune := s.Start("prune", "--keep", "7d")
	defer prune.Kill()
	for s.Query(lockedForDrop) != "true" {
		select {
		case <-prune.Done:
			s.T.Fatalf("the lock was not seen:\n%s", prune.Output())
		case <-time.After(20 * time.Millisecond):
		}
	}
	began := time.Now()
	_, err := conn.Exec(s.T.Context(), updateOfAnyPartition)
	s.Check(err)
	return time.Since(began).Seconds()
}
