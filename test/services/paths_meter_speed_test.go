//go:build speed

package services

import (
	"database/sql"
	"fmt"
	"net/url"
	"os"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/netfault"
)

// What one call costs: CPU time on both sides, and round trips. The benchmarks are in the other files paths_*.

// farAway is the round trip to a distant server.
const farAway = 2 * time.Millisecond

// line is one connection to Postgres, by pgx or by database/sql.
type line struct {
	b        *testing.B
	conn     *pgx.Conn
	pool     *sql.DB
	backend  int                // the process of Postgres
	distance *netfault.Distance // nil: the connection is direct
}

// line connects with a mode of pgx, such as cache_statement, or with the driver of database/sql: stdlib or pq.
func (db *database) line(b *testing.B, driver string, roundTrip time.Duration) *line {
	b.Helper()
	l, dsn := &line{b: b}, db.dsn
	if roundTrip > 0 {
		dsn = changed(b, dsn, func(u *url.URL) {
			l.distance = netfault.NewDistance(b, u.Host)
			u.Host = l.distance.Addr()
		})
		l.distance.Set(roundTrip)
	}
	name, isSQL := map[string]string{"stdlib": "pgx", "pq": "postgres"}[driver]
	if !isSQL {
		l.conn = connect(b, dsn+"&default_query_exec_mode="+driver)
		l.backend = int(l.conn.PgConn().PID())
		return l
	}
	var err error
	l.pool, err = sql.Open(name, dsn)
	must(b, err)
	b.Cleanup(func() { l.pool.Close() })
	l.pool.SetMaxOpenConns(1)
	must(b, l.pool.QueryRowContext(b.Context(), "SELECT pg_backend_pid()").Scan(&l.backend))
	return l
}

// inPgx commits what work does.
func (l *line) inPgx(work func(pgx.Tx) error) error {
	return pgx.BeginFunc(l.b.Context(), l.conn, work)
}

// inSQL commits what work does.
func (l *line) inSQL(work func(*sql.Tx) error) error {
	tx, err := l.pool.BeginTx(l.b.Context(), nil)
	must(l.b, err)
	must(l.b, work(tx))
	return tx.Commit()
}

// bareStatement is SQL with its arguments.
type bareStatement struct {
	query string
	args  []any
}

// commit runs the statements one after another, in a transaction.
func (l *line) commit(statements ...bareStatement) error {
	each := func(exec func(bareStatement) error) error {
		for _, s := range statements {
			must(l.b, exec(s))
		}
		return nil
	}
	if l.conn != nil {
		return l.inPgx(func(tx pgx.Tx) error {
			return each(func(s bareStatement) error {
				_, err := tx.Exec(l.b.Context(), s.query, s.args...)
				return err
			})
		})
	}
	return l.inSQL(func(tx *sql.Tx) error {
		return each(func(s bareStatement) error {
			_, err := tx.ExecContext(l.b.Context(), s.query, s.args...)
			return err
		})
	})
}

// ownCPU returns the CPU time of this process, with that of its garbage collector.
func ownCPU(b *testing.B) time.Duration {
	var usage syscall.Rusage
	must(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func (l *line) backendCPU() (used time.Duration) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/schedstat", l.backend))
	must(l.b, err)
	_, err = fmt.Sscan(string(stat), &used)
	must(l.b, err)
	return used
}

// figure is one thing that a call or an event costs.
type figure struct {
	name  string
	value float64
}

// inMicroseconds returns the share of one of n calls.
func inMicroseconds(name string, total time.Duration, n int) figure {
	return figure{name + "-µs", total.Seconds() * 1e6 / float64(n)}
}

// price repeats a call for a moment, and returns what one costs. The proxy of a distant line runs in this process,
// so such a line has no CPU times.
func (l *line) price(call func() error) []figure {
	const moment = 60 * time.Millisecond
	const atLeast = 15
	calls := 0
	var took time.Duration
	run := func() {
		for began := time.Now(); took < moment || calls < atLeast; took = time.Since(began) {
			must(l.b, call())
			calls++
		}
	}
	if l.distance != nil {
		trips := len(l.distance.During(run).Requests)
		return []figure{inMicroseconds("time", took, calls), {"round-trips", float64(trips) / float64(calls)}}
	}
	runtime.GC()
	client, server := ownCPU(l.b), l.backendCPU()
	run()
	client, server = ownCPU(l.b)-client, l.backendCPU()-server
	return []figure{
		inMicroseconds("client", client, calls),
		inMicroseconds("postgres", server, calls),
		inMicroseconds("sum", client+server, calls),
		inMicroseconds("time", took, calls),
	}
}

// compare measures two calls in pairs. reset is SQL that gives each the same start.
func (l *line) compare(reset string, bare, ours func() error) {
	for range 6 { // after five calls, Postgres keeps the plan of a prepared statement
		must(l.b, bare())
		must(l.b, ours())
	}
	priced := func(call func() error) func() []figure {
		return func() []figure {
			must(l.b, l.commit(bareStatement{query: reset}))
			must(l.b, call()) // plans again
			return l.price(call)
		}
	}
	interleaveFigures(l.b, priced(bare), priced(ours))
}

// interleaveFigures is interleave for a measurement with several figures.
func interleaveFigures(b *testing.B, bare, ours func() []figure) {
	b.Helper()
	var theirs, mine [rounds][]figure
	for round := range rounds {
		theirs[round], mine[round] = bare(), ours()
	}
	sorted := func(value func(round int) float64) []float64 {
		values := make([]float64, rounds)
		for round := range values {
			values[round] = value(round)
		}
		slices.Sort(values)
		return values
	}
	var report []string
	for i, f := range mine[0] {
		base := sorted(func(round int) float64 { return theirs[round][i].value })
		own := sorted(func(round int) float64 { return mine[round][i].value })
		ratios := sorted(func(round int) float64 { return mine[round][i].value / theirs[round][i].value })
		report = append(report, fmt.Sprintf("%s: %.1f against %.1f: %.2f × (%.2f to %.2f)",
			f.name, own[rounds/2], base[rounds/2], ratios[rounds/2], ratios[0], ratios[rounds-1]))
		b.ReportMetric(ratios[rounds/2], strings.TrimSuffix(f.name, "-µs")+"-ratio")
	}
	b.ReportMetric(0, "ns/op") // says nothing here
	b.Log(strings.Join(report, "\n"))
}
