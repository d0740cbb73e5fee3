//go:build speed

package move

import (
	"flag"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	pairs = flag.Int("pairs", 5, "the number of rounds")
	rows  = flag.Int("rows", 2_000_000, "the number of verified rows")
)

// fillSQL inserts the rows from $1 to $2 of a year that has $3 rows and ends two days ago. Each has about 200 bytes of payload.
const fillSQL = `INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, walferry_order)
	SELECT (lpad(to_hex((extract(epoch FROM at) * 1000)::bigint), 12, '0') || '70008' || lpad(to_hex(n), 15, '0'))::uuid,
		'order', n % 5000, 'placed', jsonb_build_object('text', repeat(md5(n::text), 6)), at
	FROM generate_series($1::int, $2::int) AS n, LATERAL (SELECT now() - interval '367 days' + interval '365 days' * n / $3::int) AS age(at)`

func (s *shop) fill(rows int) {
	const perTransaction = 10_000
	for first := 1; first <= rows; first += perTransaction {
		s.Exec(fillSQL, first, min(first+perTransaction-1, rows), rows)
	}
	s.CaughtUp(s.bridge)
}

// cost is what a command has taken, in seconds. cpu includes the time of Postgres, and depends less on the load of the machine.
type cost struct{ elapsed, cpu float64 }

func (s *shop) measure(line string) cost {
	before := servers.CPUTime(s.pg.PID())
	began := time.Now()
	command := s.Start(strings.Fields(line)...)
	command.Exit(0)
	elapsed := time.Since(began)

	own := command.Cmd.ProcessState.UserTime() + command.Cmd.ProcessState.SystemTime()
	postgres := servers.CPUTime(s.pg.PID()) - before
	return cost{elapsed: elapsed.Seconds(), cpu: (own + postgres).Seconds()}
}

// The command may take 1.5 times as long as the audit, plus reading the topics and publishing. Here the topics are empty, and few rows are missing.
// Each round is one more move. In the second case, the command must also identify an unsent row among the old ones.
func TestTimesOfAMove(t *testing.T) {
	s := newShop(t, kafka)
	s.start()
	s.fill(*rows)

	samples := site.Samples{}
	for round := range *pairs {
		for _, name := range []string{"new rows", "an old row too"} {
			s.destination.expire(s)
			s.Exec("VACUUM ANALYZE outbox")
			before := s.measure("audit")
			s.stop()

			missing := spread("new", 100, 0, 0)
			s.write(missing...)
			if name != "new rows" {
				unsent := aged("unsent", time.Duration(100+round)*day)
				s.attach(unsent)
				missing = append(missing, unsent)
			}

			former := s.pg
			s.move()
			s.Check(former.Close())
			s.Exec("VACUUM ANALYZE outbox")

			command := s.measure(continueCommand)
			s.stream()
			after := s.measure("audit")
			if got := len(s.Broker.Messages()); got != len(missing) {
				t.Fatalf("the command has published %d rows, want %d", got, len(missing))
			}

			t.Logf("%s: the audit has taken %.2f, the command %.2f, the next audit %.2f", name, before, command, after)
			audit := cost{elapsed: (before.elapsed + after.elapsed) / 2, cpu: (before.cpu + after.cpu) / 2}
			samples.Add("audit, seconds", audit.elapsed)
			samples.Add("command with "+name+", seconds", command.elapsed)
			samples.Add("command with "+name+", time × audit", command.elapsed/audit.elapsed)
			samples.Add("command with "+name+", CPU × audit", command.cpu/audit.cpu)
		}
	}
	samples.Log(t)
}
