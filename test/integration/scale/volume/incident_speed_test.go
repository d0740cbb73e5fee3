//go:build speed

package volume

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/memory"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	lastRelease  = flag.String("release", "da4b2144", "the commit whose commands are compared with today's")
	payloadBytes = flag.Int("payload", 200, "the size of a payload in an incident")
)

// usage is what a command has cost for each row.
type usage struct {
	// micros is the CPU time of walferry, and serverMicros that of Postgres.
	micros, serverMicros float64
	// readBytes has all read calls of walferry, and tempBytes the temporary files of Postgres.
	readBytes, tempBytes float64

	// These are for the whole command.
	seconds, peakMB float64
}

// measure runs a command, which must succeed. It may be silent for longer than site.Patience.
func (i incident) measure(args ...string) (u usage) {
	i.T.Helper()
	rows := float64(*tableRows)
	serverBefore := servers.CPUTime(i.server.PID())
	job := func() {
		began := time.Now()
		p := i.Start(args...)
		for ; !p.Ended(); time.Sleep(5 * time.Millisecond) {
			u.readBytes = max(u.readBytes, float64(memory.BytesRead(p.PID()))/rows)
			u.peakMB = max(u.peakMB, peakMB(p))
		}
		u.seconds = time.Since(began).Seconds()
		p.Exit(0)
		state := p.Cmd.ProcessState
		u.micros = float64((state.UserTime() + state.SystemTime()).Microseconds()) / rows
	}
	spent := costOf(i.Site, func() {
		if waitsForBridge := args[0] == "reconcile"; waitsForBridge {
			i.streaming(job)
		} else {
			job()
		}
	})
	u.serverMicros = float64((servers.CPUTime(i.server.PID()) - serverBefore).Microseconds()) / rows
	u.tempBytes = float64(spent.tempBytes) / rows
	return u
}

func (u usage) addTo(samples site.Samples, name string) {
	samples.Add(name+": CPU, µs", u.micros)
	samples.Add(name+": Postgres' CPU, µs", u.serverMicros)
	samples.Add(name+": bytes read", u.readBytes)
	samples.Add(name+": Postgres' temporary bytes", u.tempBytes)
	samples.Add(name+": seconds", u.seconds)
	samples.Add(name+": peak MB", u.peakMB)
}

// fillIncident inserts the rows of a week, with random payloads, in transactions of 1,000.
func (s shop) fillIncident() {
	const batch = 1000
	const insert = `INSERT INTO outbox (id, aggregateid, payload, walferry_order)
		SELECT uuidv7(-age), i % 10000, to_json(left(repeat(md5(i::text), $4::int / 32 + 1), $4::int)), now() - age
		FROM generate_series($1::int, $2::int) i, cast(interval '7 days' * (1 - i / $3::float8) AS interval) age`
	conn := s.Connect()
	for first := 0; first < *tableRows; first += batch {
		_, err := conn.Exec(s.T.Context(), insert, first, first+batch-1, *tableRows, *payloadBytes)
		s.Check(err)
	}
	s.Check(conn.Close(s.T.Context()))
	s.Exec("VACUUM ANALYZE outbox")
}

// incident is one table with several deployments, so that each binary gets the same rows.
type incident struct {
	shop
	server *servers.PG
	prefix string
}

// use turns to the deployment of a binary for one job in a round.
func (i incident) use(binary version, job string, round int) {
	i.Name = fmt.Sprint(i.prefix, "_", binary.name, "_", job, round)
	i.Binary = binary.path
	i.Use(withAudit, site.Keys{Table: "order_column: walferry_order"})
}

type version struct{ name, path string }

// prepare makes the deployments that exist before the rows. The topic of a lost slot has a record,
// so that its repair cannot skip the join.
func (i incident) prepare(binaries []version) {
	forAll := func(job string, do func()) {
		for round := range *pairs {
			for _, binary := range binaries {
				i.use(binary, job, round)
				do()
			}
		}
	}
	forAll("lost", func() { i.Do(0, "init") })
	forAll("stream", func() { i.Do(0, "init") })
	i.Exec("INSERT INTO outbox (aggregateid, payload) VALUES ('a', '1')")
	forAll("lost", func() {
		i.streaming(func() {})
		i.Exec("SELECT pg_drop_replication_slot($1)", i.Name)
	})
}

// costs returns what the commands of a binary cost.
func (i incident) costs(binary version, round int) map[string]usage {
	costs := map[string]usage{}
	admin := i.kafkaAdmin()
	deleteTopics := func() {
		_, err := admin.DeleteTopics(i.T.Context(), i.Topic(), "replay."+i.Topic())
		i.Check(err)
	}
	i.use(binary, "stream", round)
	costs["run"] = i.measure("run", "--until-lsn", i.Query("SELECT pg_current_wal_flush_lsn()"))
	costs["reconcile"] = i.measure("reconcile")
	deleteTopics()

	i.use(binary, "lost", round)
	costs["repair"] = i.measure("repair", "--yes")
	costs["replay"] = i.measure("replay", "--from-table")
	deleteTopics()

	i.use(binary, "new", round)
	costs["backfill"] = i.measure("init", "--backfill")
	deleteTopics()
	return costs
}

// TestCostOfAnIncident compares the commands that read a whole table with those of a release, and
// with each other. It checks only that they succeed.
func TestCostOfAnIncident(t *testing.T) {
	binaries := []version{{"today", site.Binary(t)}, {"release", site.Release(t, *lastRelease)}}
	const partitionSpan = 6 * time.Hour
	for name, bounds := range map[string][]time.Time{"plain": nil, "partitioned": boundsOf(7*day, partitionSpan, partitionSpan)} {
		t.Run(name, func(t *testing.T) {
			settings := map[string]string{"autovacuum": "off", "max_replication_slots": "100"}
			server := site.PostgresOf(t, "18", servers.PostgresOptions{Settings: settings})
			s := newShopWithTable(t, server, bounds)
			i := incident{shop: s, server: server, prefix: s.Name}
			i.prepare(binaries)
			i.fillIncident()

			samples := site.Samples{}
			defer samples.Log(t)
			for round := range *pairs {
				var pair []map[string]usage
				for _, binary := range binaries {
					costs := i.costs(binary, round)
					pair = append(pair, costs)
					for command, u := range costs {
						u.addTo(samples, command+", "+binary.name)
					}
					samples.Add("ratio of CPU, repair to replay, "+binary.name, costs["repair"].micros/costs["replay"].micros)
					samples.Add("ratio of CPU, reconcile to run, "+binary.name, costs["reconcile"].micros/costs["run"].micros)
					samples.Add("ratio of bytes, repair to replay, "+binary.name, costs["repair"].readBytes/costs["replay"].readBytes)
				}
				for command, today := range pair[0] {
					samples.Add(command+", today to release: CPU", today.micros/pair[1][command].micros)
					samples.Add(command+", today to release: seconds", today.seconds/pair[1][command].seconds)
				}
			}
		})
	}
}
