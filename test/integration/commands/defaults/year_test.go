//go:build speed

package defaults

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/memory"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var minutes = flag.Int("minutes", 60, "how long TestAYearInAnHour writes")

// insertEither gives half of the rows a UUIDv7, and the others a random id.
const insertEither = `INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload)
	VALUES (CASE WHEN random() < 0.5 THEN uuidv7() ELSE gen_random_uuid() END, 'order', $1, 'placed', $2)`

// insertEarlier gives the totals all the periods that they can have. No key shortens a period, so that would take over two hours.
const insertEarlier = `INSERT INTO outbox (aggregatetype, aggregateid, type, payload, walferry_order)
	SELECT 'order', 'earlier', 'placed', '1', now() - n * interval '1 minute' FROM generate_series(600, 1, -1) n`

// A week lasts 69 seconds. A day would be shorter than the least max_age.
func TestAYearInAnHour(t *testing.T) {
	at := site.On(t, site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"autovacuum": "on", "checkpoint_timeout": "30s"}}))
	s := shop{&site.Deployment{Site: at, Source: site.WAL, Broker: brokers.Kafka(at)}}
	s.useNewFile("keep: 7d", "keep: 69s", "max_age: 24h", "max_age: 1m")
	s.edit("interval: 100ms, ", "")
	s.Do(0, "init")
	bridge := s.stream()
	alerts := s.monitor(bridge)
	s.Exec(insertEarlier)
	load := s.Load(insertEither, 100)

	sizes := map[string][]int64{}
	ticker := time.NewTicker(20 * time.Second)
	defer ticker.Stop()
	for tick := range 3 * *minutes {
		<-ticker.C
		now := map[string]int64{
			"the table and its indexes": s.number("SELECT pg_total_relation_size('outbox')"),
			"the WAL that slots keep":   s.number("SELECT max(pg_current_wal_lsn() - restart_lsn) FROM pg_replication_slots"),
			"the state":                 s.stateBytes(),
			"walferry's memory":         memory.HighWater(bridge.PID()),
		}
		for name, size := range now {
			sizes[name] = append(sizes[name], size)
		}
		if tick%15 == 0 {
			t.Logf("minute %d: %v", tick/3, now)
		}
	}

	// What grows steadily is half as large again at the end as after two thirds.
	for name, all := range sizes {
		third := len(all) / 3
		earlier, last := slices.Max(all[:2*third]), slices.Max(all[2*third:])
		t.Logf("%s: at most %d, %d and %d bytes in the three thirds", name, slices.Max(all[:third]), slices.Max(all[third:2*third]), last)
		if float64(last) > 1.2*float64(earlier) {
			t.Errorf("%s still grows", name)
		}
	}

	isEarlier := func(payload []byte) bool { return string(payload) == "1" }
	load.Prove(func() [][]byte { return slices.DeleteFunc(s.Payloads(), isEarlier) })
	s.AwaitDo(0, "audit --json", `"unknown_rows": 0`, `"unsent_rows": 0`)
	fired, err := alerts.Query(t.Context(), fmt.Sprintf(`present_over_time(ALERTS{alertstate="firing"}[%dm])`, 2**minutes))
	if err != nil || len(fired) > 0 {
		t.Errorf("got the alerts %v and %v, want none", fired, err)
	}
}

// monitor starts a Prometheus with the rules of deploy.
func (s shop) monitor(bridge *site.Process) *servers.Monitor {
	s.T.Helper()
	rules, err := os.ReadFile(repo.Path("deploy/prometheus/alerts.yml"))
	s.Check(err)
	m, err := servers.Prometheus(s.T.Context(), string(rules), 15*time.Second)
	s.Check(err)
	s.T.Cleanup(func() { s.Check(m.Close()) })
	s.Check(m.Scrape("walferry", bridge.Admin))
	return m
}

func (s shop) number(sql string) int64 {
	s.T.Helper()
	n, err := strconv.ParseInt(s.Query(sql), 10, 64)
	s.Check(err)
	return n
}

// stateBytes returns the size of what compaction leaves of the checkpoint topic, without the index of earlier checkpoints.
// No key shortens the week for which that is kept. TestIndexIsFineFirstAndCoarseLater shows its bound.
func (s shop) stateBytes() (total int64) {
	s.T.Helper()
	latest := map[string]int{}
	brokers.ReadKafka(s.T, site.Kafka(s.T), brokers.Topic(s.Name+"-state"), func(r *kgo.Record) { latest[string(r.Key)] = len(r.Value) })
	for key, size := range latest {
		if !strings.Contains(key, string(state.Index)) {
			total += int64(size)
		}
	}
	return total
}
