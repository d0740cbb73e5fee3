//go:build speed

package defaults

import (
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const rounds = 7

// cost is what Postgres has spent on some transactions.
type cost struct{ cpu, wal float64 }

// TestCostOfTheIndex compares business transactions with one event, with and without the index on walferry_order.
func TestCostOfTheIndex(t *testing.T) {
	const transactions = 20_000
	s := newShop(t)
	s.useNewFile()
	s.Do(0, "init")
	s.Exec(`SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE database = current_database();
		CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, customer text NOT NULL, total numeric NOT NULL);
		CREATE TABLE plain (LIKE outbox INCLUDING DEFAULTS, PRIMARY KEY (id)); ALTER PUBLICATION walferry ADD TABLE plain`)

	conn := s.Connect()
	payload := `{"note": "` + strings.Repeat("x", 188) + `"}`
	exec := func(sql string, args ...any) {
		_, err := conn.Exec(t.Context(), sql, args...)
		s.Check(err)
	}
	spent := func() cost {
		return cost{servers.CPUTime(int(conn.PgConn().PID())).Seconds(), float64(s.number("SELECT pg_current_wal_insert_lsn() - '0/0'"))}
	}
	measure := func(table string) cost {
		before := spent()
		for range transactions {
			exec("BEGIN")
			exec("INSERT INTO orders (customer, total) VALUES ($1, $2)", "ada", 99.5)
			exec("INSERT INTO "+table+" (aggregatetype, aggregateid, type, payload) VALUES ('order', $1, 'placed', $2)", "1", payload)
			exec("COMMIT")
		}
		after := spent()
		return cost{after.cpu - before.cpu, after.wal - before.wal}
	}

	samples := site.Samples{}
	defer samples.Log(t)
	for range rounds {
		without, with := measure("plain"), measure("outbox")
		samples.Add("CPU time, with the index against without", with.cpu/without.cpu)
		samples.Add("WAL, with the index against without", with.wal/without.wal)
		samples.Add("more bytes of WAL for each transaction", (with.wal-without.wal)/transactions)
	}
}

// TestCostOfTheTimeColumn compares how fast a backlog is published with the file of `config new`, and with that file without its time_column.
// A third variant has only the index, which the walsender must read past.
func TestCostOfTheTimeColumn(t *testing.T) {
	const events = 600_000
	withoutKey := []string{activeTime, "\n        #"}
	measure := func(migration string, replacements ...string) (seconds float64) {
		t.Run("backlog", func(t *testing.T) {
			s := newShop(t)
			s.useNewFile(replacements...)
			s.Do(0, "init")
			s.Exec(migration)
			for range events / 10_000 {
				s.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
					SELECT 'order', n, 'placed', to_json(repeat('x', 200)) FROM generate_series(1, 10000) n`)
			}
			s.Exec("CHECKPOINT")

			began := time.Now()
			s.Do(0, "run --until-lsn "+s.Query("SELECT pg_current_wal_flush_lsn()"))
			seconds = time.Since(began).Seconds()
			s.Do(0, "drop --yes --tables")
		})
		return seconds
	}

	samples := site.Samples{}
	defer samples.Log(t)
	measure("") // Kafka warms up
	for range rounds {
		without := measure("", withoutKey...)
		samples.Add("speed with the time column and its index", without/measure(""))
		samples.Add("speed with only the index", without/measure("CREATE INDEX ON outbox (walferry_order)", withoutKey...))
	}
}
