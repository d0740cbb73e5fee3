//go:build speed

package cluster

import (
	"encoding/json"
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/memory"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	rounds  = flag.Int("rounds", 3, "how often to measure each")
	commits = flag.Int("commits", 800, "unrelated commits for each measurement of CPU, at 200 a second")
)

// figures are measurements by their names.
type figures map[string]float64

// TestTimes measures the commands with Kafka and the audit, for a number of databases or schemas and for ten times as many. It checks only that
// they succeed.
func TestTimes(t *testing.T) {
	pg := largePostgres(t)
	warmUp := deploy(t, pg, 5, brokers.Kafka) // a new Kafka is slow, which would flatter the first ratio
	warmUp.configure("postgres", fromWAL)
	warmUp.Do(0, "init")
	warmUp.Do(0, "drop --yes")

	samples := site.Samples{}
	for range *rounds {
		samples.Add("without walferry: Postgres, % of a core", unrelatedLoad(site.On(t, pg), pg))
		for _, kind := range []struct {
			name string
			keys string
			few  int
		}{{"databases", fromWAL, 5}, {"polled databases", byPolling, 5}, {"schemas", fromSchemas, 50}} {
			var few, many figures
			t.Run(kind.name, func(t *testing.T) {
				few = measure(t, pg, kind.keys, kind.few)
				many = measure(t, pg, kind.keys, 10*kind.few)
				t.Log(few, many)
			})
			for name := range many {
				prefix := kind.name + ": " + name
				samples.Add(fmt.Sprint(prefix, " with ", kind.few), few[name])
				samples.Add(fmt.Sprint(prefix, " with ", 10*kind.few), many[name])
				samples.Add(prefix+", ratio", many[name]/few[name])
			}
		}
	}
	samples.Log(t)
}

func measure(t *testing.T, pg *servers.PG, keys string, n int) figures {
	var d deployment
	if keys == fromSchemas {
		d = deploy(t, pg, 1, brokers.Kafka)
		d.createSchemas(n)
	} else {
		d = deploy(t, pg, n, brokers.Kafka)
	}
	d.configure("postgres", keys+", audit: true")
	f := figures{}
	f.command(d, "init")
	leader := d.lead()
	insert := site.InsertOutbox
	for i := range n {
		if keys == fromSchemas {
			insert = strings.Replace(site.InsertOutbox, "outbox", fmt.Sprintf("s%d.outbox", i+1), 1)
		}
		d.databases[i%len(d.databases)].Exec(insert, "a", `"a1"`)
	}
	d.Expect(strings.Repeat("a1 ", n))
	d.awaitAudits(leader) // they would count in each measurement
	f.command(d, "status", "--admin-listen", leader.Admin)
	f.command(d, "doctor", "--admin-listen", leader.Admin)
	f["Postgres, % of a core"] = unrelatedLoad(site.On(t, pg), pg)
	edit := "drain_timeout: 11s" // each bridge must start again
	if keys == byPolling {
		edit = "poll: {interval: 1s}"
	}
	d.configure("postgres", keys+", audit: true, "+edit)
	reloaded := time.Now()
	f.command(d, "reload")
	awaitCount(leader, "/readyz", " ready role=leader", len(d.databases))
	if keys == byPolling {
		awaitAuditsAfter(leader, reloaded)
		f["Postgres with an interval of 1s, % of a core"] = unrelatedLoad(site.On(t, pg), pg)
	}
	f["run, peak MB"] = float64(memory.HighWater(leader.PID())) / 1e6
	leader.Stop()

	// Autovacuum's visits to these databases would count in later measurements.
	server := &site.Site{T: t, DSN: pg.DSN("postgres")}
	d.AwaitQuery("0", "SELECT count(*) FROM pg_stat_replication")
	for _, s := range d.databases {
		server.Exec("DROP DATABASE " + s.Name + " WITH (FORCE)")
	}
	return f
}

func awaitAuditsAfter(leader *site.Process, start time.Time) {
	site.Await(leader.T, "a new audit of each database", func() error {
		var statuses []struct{ Audit struct{ Time time.Time } }
		_, body := leader.Get("/status")
		if err := json.Unmarshal([]byte(body), &statuses); err != nil {
			return err
		}
		for i, s := range statuses {
			if s.Audit.Time.Before(start) {
				return fmt.Errorf("database %d has none", i)
			}
		}
		return nil
	})
}

// command adds the time and the memory of a command. It asks while that runs, because Maxrss includes the memory of the test.
func (f figures) command(d deployment, args ...string) {
	began := time.Now()
	p := d.Start(args...)
	var peak int64
	for !p.Ended() {
		peak = max(peak, memory.HighWater(p.PID()))
		select {
		case <-p.Done:
		case <-time.After(10 * time.Millisecond):
		}
	}
	f[args[0]+", seconds"] = time.Since(began).Seconds()
	f[args[0]+", peak MB"] = float64(peak) / 1e6
	p.Exit(0)
	expectCount(d.T, p.Output(), "deadline exceeded", 0)
}

// unrelatedLoad commits single rows in a database that walferry does not read. It returns the CPU of the whole server, in percent of a core.
func unrelatedLoad(s *site.Site, pg *servers.PG) float64 {
	s.Exec("CREATE TABLE unrelated (n int)")
	conn := s.Connect()
	ticker := time.NewTicker(time.Second / 200)
	defer ticker.Stop()
	began := time.Now()
	before := servers.CPUTime(pg.PID())
	for i := range *commits {
		<-ticker.C
		_, err := conn.Exec(s.T.Context(), "INSERT INTO unrelated VALUES ($1)", i)
		s.Check(err)
	}
	return 100 * float64(servers.CPUTime(pg.PID())-before) / float64(time.Since(began))
}
