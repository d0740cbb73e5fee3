//go:build speed

package polling

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	base   = flag.String("base", "da4b2144", "the commit to compare with")
	rounds = flag.Int("rounds", 3, "how often to measure each cost")
)

// round is as long as the pause between two full reads.
const round = 15 * time.Second

// bench is a server with 200 commits a second in a database that nobody polls.
type bench struct {
	*site.Site
	pg       *servers.PG
	binaries map[string]string
}

func newBench(t *testing.T) bench {
	b := newQuietBench(t)
	b.Exec("CREATE TABLE unrelated (n int)")
	write(b.Site, 200, "INSERT INTO unrelated VALUES (1)")
	return b
}

// newQuietBench is newBench without those commits.
func newQuietBench(t *testing.T) bench {
	binaries := map[string]string{"today": site.Binary(t), "base": site.Release(t, *base)}
	pg := site.PostgresOf(t, "18", servers.PostgresOptions{Settings: map[string]string{"max_connections": "600"}})
	return bench{site.On(t, pg), pg, binaries}
}

// repeat calls do on a connection of its own after each pause, until the test ends.
func repeat(s *site.Site, pause func() time.Duration, do func(context.Context, *pgx.Conn) error) {
	conn := s.Connect()
	var running sync.WaitGroup
	s.T.Cleanup(running.Wait)
	running.Go(func() {
		ctx := s.T.Context()
		for due := time.Now(); ctx.Err() == nil; due = due.Add(pause()) {
			<-time.After(time.Until(due))
			if err := do(ctx, conn); err != nil && ctx.Err() == nil {
				s.T.Error(err)
				return
			}
		}
	})
}

// write runs a statement at random times, with an average rate.
func write(s *site.Site, rate int, sql string) {
	if rate == 0 {
		return
	}
	random := rand.New(rand.NewPCG(1, uint64(rate)))
	pause := func() time.Duration { return time.Duration(random.ExpFloat64() * float64(time.Second) / float64(rate)) }
	repeat(s, pause, func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, sql)
		return err
	})
}

// insertNow writes an event whose payload is the time in microseconds.
const insertNow = `INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
	VALUES ('order', random(), 'placed', to_json((extract(epoch FROM clock_timestamp()) * 1e6)::bigint))`

// deploy sets up a database with the default intervals, whose connections have a name.
func (b bench) deploy(t *testing.T, binary, name string, way way, poll string) *world {
	return b.newWorld(t, binary, name, poll).setUp(way.keys)
}

func (b bench) newWorld(t *testing.T, binary, name, poll string) *world {
	w := toKafka(site.On(t, b.pg))
	w.Binary = b.binaries[binary]
	w.Env = []string{"PGAPPNAME=" + name}
	w.sink = strings.NewReplacer(", interval: 100ms", "", "kafka: {", "kafka: {compression: lz4, ").Replace(w.sink)
	w.poll = poll
	return w
}

// limit does the least that a poller can: a prepared read of a partial index every 100 ms, and a prepared mark.
func (b bench) limit(t *testing.T, rate int) {
	w := b.deploy(t, "today", "", byStatus, "")
	write(w.Site, rate, insertNow)
	w.DSN += "&application_name=limit"
	repeat(w.Site, func() time.Duration { return 100 * time.Millisecond }, func(ctx context.Context, conn *pgx.Conn) error {
		_, err := pollOnce(ctx, conn)
		return err
	})
}

func pollOnce(ctx context.Context, conn *pgx.Conn) (marked int, _ error) {
	rows, _ := conn.Query(ctx, "SELECT seq, payload FROM outbox WHERE status = 'pending' ORDER BY seq LIMIT 1000")
	found, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (seq int64, err error) {
		err = row.Scan(&seq, nil)
		return seq, err
	})
	if len(found) > 0 {
		_, err = conn.Exec(ctx, "UPDATE outbox SET status = 'sent' WHERE status = 'pending' AND seq = ANY($1)", found)
	}
	return len(found), err
}

// measure returns the CPU time of Postgres for each name of connections, in milliseconds a second.
func (b bench) measure() map[string]float64 {
	var names map[int]string
	conn := b.Connect()
	b.Check(conn.QueryRow(b.T.Context(), "SELECT json_object_agg(pid, application_name) FROM pg_stat_activity WHERE application_name <> ''").Scan(&names))
	before := map[int]time.Duration{}
	for pid := range names {
		before[pid] = runTime(pid)
	}
	<-time.After(round)
	cost := map[string]float64{}
	for pid, name := range names {
		cost[name] += 1000 * float64(max(0, runTime(pid)-before[pid])) / float64(round)
	}
	return cost
}

// runTime is more exact than servers.CPUTime. It is 0 for a process that has ended.
func runTime(pid int) (nanos time.Duration) {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/schedstat", pid))
	_, _ = fmt.Sscan(string(text), &nanos)
	return nanos
}

// TestCost measures Postgres' CPU time. The contestants of a rate run at the same time.
func TestCost(t *testing.T) {
	b := newBench(t)
	for _, c := range []struct {
		name, poll string
		rate       int
		ways       []way
	}{
		{"at rest", "", 0, ways},
		{"10 events", "", 10, []way{bySnapshot, byStatus}},
		{"500 events", "", 500, []way{bySnapshot, byStatus}},
		{"200 notifications", "notify: events", 200, []way{bySnapshot}},
	} {
		t.Run(c.name, func(t *testing.T) {
			b.limit(t, c.rate)
			for _, way := range c.ways {
				for binary := range b.binaries {
					w := b.deploy(t, binary, way.name+" "+binary, way, c.poll)
					w.run()
					write(w.Site, c.rate, insertNow)
				}
			}
			samples := site.Samples{}
			for range *rounds {
				cost := b.measure()
				for name, millis := range cost {
					samples.Add(name+", ms a second", millis)
				}
				for _, way := range c.ways {
					samples.Add(way.name+" × the limit", cost[way.name+" today"]/cost["limit"])
					samples.Add(way.name+" × the base", cost[way.name+" today"]/cost[way.name+" base"])
				}
			}
			samples.Log(t)
		})
	}
}

// TestCostOfAQuestion is TestCost at rest, with a TCP proxy and with partitions.
func TestCostOfAQuestion(t *testing.T) {
	b := newBench(t)
	b.limit(t, 0)
	cases := []struct {
		name       string
		way        way
		proxy      bool
		partitions int
	}{
		{"snapshot", bySnapshot, false, 0},
		{"snapshot, proxy", bySnapshot, true, 0},
		{"status", byStatus, false, 0},
		{"status, proxy", byStatus, true, 0},
		{"30 partitions", bySnapshot, false, 30},
		{"30 partitions, proxy", bySnapshot, true, 30},
	}
	for _, c := range cases {
		for binary := range b.binaries {
			w := b.newWorld(t, binary, c.name+" "+binary, "")
			if c.proxy {
				w.throughProxy()
			}
			if c.partitions > 0 {
				w.Exec(partitionedSQL)
			}
			for n := 2; n < c.partitions; n++ {
				w.Exec(fmt.Sprintf("CREATE TABLE p%d PARTITION OF outbox FOR VALUES FROM (%[1]d000) TO (%d000)", n, n+1))
			}
			w.setUp(c.way.keys).run()
		}
	}
	samples := site.Samples{}
	for range *rounds {
		cost := b.measure()
		for name, millis := range cost {
			samples.Add(name+", ms a second", millis)
		}
		for _, c := range cases {
			samples.Add(c.name+" × the limit", cost[c.name+" today"]/cost["limit"])
			samples.Add(c.name+" × the base", cost[c.name+" today"]/cost[c.name+" base"])
		}
	}
	samples.Log(t)
}

func TestCostOfFiftyIdleDatabases(t *testing.T) {
	b := newBench(t)
	w := toKafka(b.Site)
	var entries []string
	for range 50 {
		s := site.On(t, b.pg)
		entries = append(entries, fmt.Sprintf("{name: %s, dsn: '%s', source: poll, outbox: [{table: outbox}]}", s.Name, s.DSN))
	}
	w.Configure("databases: [" + strings.Join(entries, ", ") + "]\n" + strings.Replace(w.sink, ", interval: 100ms", "", 1))
	w.Env = []string{"PGAPPNAME=fifty"}
	w.Do(0, "init")
	b.inPairs("ms a second", func(binary string) float64 {
		w.Binary = b.binaries[binary]
		p := w.Run()
		defer p.Stop()
		w.AwaitQuery("true", "SELECT count(*) FILTER (WHERE backend_start < now() - interval '3 s') >= 150 FROM pg_stat_activity WHERE application_name = 'fifty'")
		return b.measure()["fifty"]
	})
}

func (b bench) inPairs(what string, measure func(binary string) float64) {
	samples := site.Samples{}
	for range *rounds {
		today := measure("today")
		before := measure("base")
		samples.Add(what+", today", today)
		samples.Add(what+", base", before)
		samples.Add(what+", ratio", today/before)
	}
	samples.Log(b.T)
}

// TestCostInLatency measures the time from an INSERT to a consumer, at 10 events a second. Most of it is the wait for
// the next poll, so a median needs many events.
func TestCostInLatency(t *testing.T) {
	b := newBench(t)
	samples := site.Samples{}
	var mu sync.Mutex
	var consumers sync.WaitGroup
	worlds := map[string]*world{}
	for _, way := range []way{bySnapshot, byStatus} {
		for _, poll := range []string{"", "notify: events"} {
			for binary := range b.binaries {
				w := b.deploy(t, binary, "", way, poll)
				w.run()
				w.Exec(insertNow)
				w.awaitCount(1)
				worlds[fmt.Sprintf("%s {%s} %s, ms", way.name, poll, binary)] = w
			}
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Duration(*rounds)*round)
	defer cancel()
	for name, w := range worlds {
		client, err := kgo.NewClient(kgo.SeedBrokers(site.Kafka(t)...), kgo.ConsumeTopics(w.Name), kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()))
		w.Check(err)
		t.Cleanup(client.Close)
		consumers.Go(func() {
			for ctx.Err() == nil {
				client.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
					written, _ := strconv.ParseInt(string(r.Value), 10, 64)
					mu.Lock()
					defer mu.Unlock()
					samples.Add(name, time.Since(time.UnixMicro(written)).Seconds()*1000)
				})
			}
		})
		// With this pause, the events are spread evenly over the interval of the polls.
		repeat(w.Site, func() time.Duration { return 93 * time.Millisecond }, func(ctx context.Context, conn *pgx.Conn) error {
			_, err := conn.Exec(ctx, insertNow)
			return err
		})
	}
	consumers.Wait()
	samples.Log(t)
}

func TestCostInSpeed(t *testing.T) {
	const rows = 100_000
	b := newBench(t)
	const attachments = "CREATE TABLE attachments (event uuid PRIMARY KEY REFERENCES outbox ON DELETE CASCADE)"
	for _, c := range []struct {
		way
		sql string
	}{{way: bySnapshot}, {way: byStatus}, {way: byDelete}, {way{"cascade", byDelete.keys}, attachments}} {
		t.Run(c.name, func(t *testing.T) {
			publish := func(binary string) float64 {
				w := b.deploy(t, binary, "", c.way, "")
				w.Exec(`ALTER TABLE outbox SET (autovacuum_enabled = off);` + c.sql)
				w.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
					SELECT 'order', i % 10000, 'placed', to_json(repeat('x', 200)) FROM generate_series(1, $1) i`, rows)
				began := time.Now()
				p := w.Run()
				for p.Status()["events"] != float64(rows) && !p.Ended() {
					<-time.After(10 * time.Millisecond)
				}
				defer p.Stop()
				return rows / time.Since(began).Seconds()
			}
			publish("base") // a new Kafka is slow
			b.inPairs(c.name+", events a second", publish)
		})
	}
}

// TestCostOfMarks measures Postgres' CPU time for a backlog with progress by status.
func TestCostOfMarks(t *testing.T) {
	const rows = 50_000
	b := newQuietBench(t)
	cost := func(binary string, drain func(*world)) float64 {
		w := b.deploy(t, binary, "", byStatus, "")
		w.Exec(`ALTER TABLE outbox SET (autovacuum_enabled = off)`)
		w.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
			SELECT 'order', i % 10000, 'placed', to_json(repeat('x', 200)) FROM generate_series(1, $1) i`, rows)
		w.Exec("ANALYZE outbox")
		before := servers.CPUTime(b.pg.PID())
		drain(w)
		return float64((servers.CPUTime(b.pg.PID()) - before).Microseconds()) / rows
	}
	byWalferry := func(w *world) {
		p := w.Run()
		for p.Status()["events"] != float64(rows) && !p.Ended() {
			<-time.After(10 * time.Millisecond)
		}
		p.Stop()
	}
	byHand := func(w *world) {
		conn := w.Connect()
		for left := rows; left > 0; {
			marked, err := pollOnce(t.Context(), conn)
			w.Check(err)
			left -= marked
		}
	}
	samples := site.Samples{}
	for range *rounds {
		limit := cost("today", byHand)
		today := cost("today", byWalferry)
		samples.Add("the limit, µs an event", limit)
		samples.Add("today, µs an event", today)
		samples.Add("× the limit", today/limit)
		samples.Add("× the base", today/cost("base", byWalferry))
	}
	samples.Log(t)
}
