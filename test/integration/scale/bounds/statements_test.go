package bounds

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// The keys of a database with the default intervals, the audit and keep.
const (
	streams = "slot: $NAME, publication: p, audit: true, keep: 1h, retain: {max_bytes: 1GiB, max_age: 24h}"
	polls   = "source: poll, audit: true, keep: 1h"
)

// counted is a shop whose statements are counted. It has a server of its own.
type counted struct {
	*shop
	admin *site.Site // another database, so that the test's own statements do not count
}

func newCounted(t *testing.T, database, table, schema string) counted {
	pg := site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"shared_preload_libraries": "pg_stat_statements", "autovacuum": "off"}})
	c := counted{newShop(site.On(t, pg)), site.On(t, pg)}
	c.admin.Exec("CREATE EXTENSION pg_stat_statements")
	if schema != "" {
		c.Exec(schema)
	}
	c.Configure(fmt.Sprintf(`
databases: [{name: $NAME, dsn: '$DSN', %s, outbox: [{table: outbox, %s}]}]
sink: {file: '%s/events'}
state: {store: postgres}`, database, table, c.Dir))
	c.Do(0, "init")
	return c
}

func (c counted) number(sql string) int {
	n, err := strconv.Atoi(c.admin.Query(sql, c.Name))
	c.Check(err)
	return n
}

const ofDatabase = " FROM pg_stat_statements JOIN pg_database d ON d.oid = dbid WHERE datname = $1"

func TestStatementsHaveNoValuesInTheirText(t *testing.T) {
	const columns = `CREATE TABLE outbox (id bigserial PRIMARY KEY, aggregatetype text NOT NULL, aggregateid text NOT NULL, type text, payload json,
		created_at timestamptz NOT NULL DEFAULT now(), status text NOT NULL DEFAULT 'pending', sent boolean NOT NULL DEFAULT false, sent_at timestamptz)`
	t.Parallel()
	for name, way := range map[string]struct{ database, table, schema string }{
		"wal":       {streams, "", ""},
		"snapshot":  {polls, "", ""},
		"status":    {polls, "progress: {by: status}", ""},
		"boolean":   {polls, "time_column: created_at, progress: {by: boolean, column: sent}", columns},
		"timestamp": {polls, "time_column: created_at, progress: {by: timestamp, column: sent_at}", columns},
		"delete":    {"source: poll", "progress: {by: delete}", columns},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCounted(t, way.database, way.table, way.schema)
			c.Run()
			// A round takes each usual path with new values. The first ones also meet paths that depend on timing, so they may add entries.
			const mostRounds = 12
			for round, entries := 1, 0; ; round++ {
				for i := range 5 {
					text := fmt.Sprint("event ", round, ".", i)
					c.write(text)
					c.await(text)
				}
				if keepsRows := name != "delete"; keepsRows {
					c.Do(0, "audit")
					c.Do(0, "prune --keep 1ms")
				}
				before := entries
				entries = c.number("SELECT count(*)" + ofDatabase)
				if entries == before {
					return
				}
				if round == mostRounds {
					t.Fatalf("pg_stat_statements still grows, from %d to %d entries. The newest are:\n%s", before, entries,
						c.admin.Query("SELECT string_agg(left(query, 300), E'\\n') FROM (SELECT query"+ofDatabase+" ORDER BY stats_since DESC LIMIT 5) q", c.Name))
				}
			}
		})
	}
}

func TestAnIdleBridgeIsNearlyFree(t *testing.T) {
	t.Parallel()
	for name, way := range map[string]struct {
		database, table string
		perMinute       int
	}{
		"wal":      {streams, "", 200},
		"snapshot": {polls, "", 900},
		"status":   {polls, "progress: {by: status}", 900},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCounted(t, way.database, way.table, "")
			c.Run()
			c.write("first")
			c.await("first")
			c.admin.Exec("CREATE TABLE unrelated (key text, value text)")
			c.admin.Load("INSERT INTO unrelated VALUES ($1, $2)", 200)
			const statements = "SELECT sum(calls)" + ofDatabase
			// After a start, the pauses between audits double, so a later window has none.
			const window, mostWindows = 30 * time.Second, 8
			for n := 1; ; n++ {
				began, before := time.Now(), c.number(statements)
				<-time.After(window)
				rate := float64(c.number(statements)-before) / time.Since(began).Minutes()
				if rate <= float64(way.perMinute) {
					t.Logf("%.0f statements a minute, on %d connections", rate, c.number("SELECT count(*) FROM pg_stat_activity WHERE datname = $1"))
					break
				}
				if n == mostWindows {
					t.Fatalf("got %.0f statements a minute, want at most %d", rate, way.perMinute)
				}
			}
			c.write("second")
			c.await("second")
		})
	}
}
