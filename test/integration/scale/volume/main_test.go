// Package volume tests that the cost of a job follows the rows that it concerns, and not the size of the outbox.
// The tests count what Postgres reads and writes. They measure no time.
package volume

import (
	"os"
	"strconv"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

// cost is the work of Postgres in one database.
type cost struct {
	// rows counts the rows of sequential and TID range scans, and the entries of index scans, in the tables whose names
	// begin with outbox. Postgres does not count a row that is fetched by its ctid, and forgets a dropped table.
	rows      int64
	tempBytes int64
}

// costOf returns the cost of a job. A session may report its counts only when it ends. So no bridge may run before or
// after the job, and no connection of Site.Connect may be open.
func costOf(s *site.Site, job func()) cost {
	s.T.Helper()
	before := costSoFar(s)
	job()
	after := costSoFar(s)
	return cost{rows: after.rows - before.rows, tempBytes: after.tempBytes - before.tempBytes}
}

func costSoFar(s *site.Site) cost {
	s.T.Helper()
	s.Exec("SELECT") // ends the session of Site.Query
	s.AwaitQuery("0", "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()")
	scanned := number(s, "SELECT coalesce(sum(seq_tup_read), 0) FROM pg_stat_user_tables WHERE relname LIKE 'outbox%'")
	indexed := number(s, "SELECT coalesce(sum(idx_tup_read), 0) FROM pg_stat_user_indexes WHERE relname LIKE 'outbox%'")
	tempBytes := number(s, "SELECT temp_bytes FROM pg_stat_database WHERE datname = current_database()")
	return cost{rows: scanned + indexed, tempBytes: tempBytes}
}

// number returns the only value of a query.
func number(s *site.Site, sql string) int64 {
	s.T.Helper()
	n, err := strconv.ParseInt(s.Query(sql), 10, 64)
	s.Check(err)
	return n
}

// The other tests have upper bounds, which a counter that misses a kind of scan would always meet.
func TestEachKindOfScanIsCounted(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	s.Exec("CREATE TABLE outbox (n int PRIMARY KEY); INSERT INTO outbox SELECT generate_series(1, 10000)")
	for _, c := range []struct {
		sql    string
		rows   int64
		spills bool
	}{
		{"SELECT sum(n) FROM outbox", 10000, false},
		{"SET enable_seqscan = off; SELECT ctid FROM outbox WHERE n BETWEEN 5001 AND 5100", 100, false},
		{"SET enable_seqscan = off; SELECT n FROM outbox WHERE ctid <= '(0,50)'", 50, false},
		{"SET work_mem = 64; SELECT n FROM outbox ORDER BY -n", 10000, true},
	} {
		got := costOf(s, func() { s.Exec(c.sql) })
		if got.rows != c.rows || (got.tempBytes > 0) != c.spills {
			t.Errorf("%s: got %+v, want %d rows, and temporary files: %t", c.sql, got, c.rows, c.spills)
		}
	}
}
