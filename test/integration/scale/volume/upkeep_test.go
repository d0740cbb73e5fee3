package volume

import (
	"fmt"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// agedOutbox is a deployment for the tests of pruning and of the audit. It has a server of its own, because a
// transaction of another test would hold rows back. Postgres has no statistics of its table.
type agedOutbox struct {
	*site.Deployment
	column string    // that tells the age: id or at
	now    time.Time // from which ages count
}

const day = 24 * time.Hour

var withAudit = site.Keys{Database: "audit: true"}

// eachAgeColumn runs a test with a UUIDv7 on the newest Postgres, and with a time column on the oldest whose counts
// are exact. Those of Postgres 14 pass a collector, and may be late.
func eachAgeColumn(t *testing.T, test func(*agedOutbox)) {
	t.Parallel()
	for column, version := range map[string]string{"id": servers.NewestPostgres, "at": "15"} {
		t.Run(column, func(t *testing.T) {
			t.Parallel()
			test(newAgedOutbox(t, version, column))
		})
	}
}

func newAgedOutbox(t *testing.T, version, column string) *agedOutbox {
	s := site.On(t, site.PostgresOf(t, version, servers.PostgresOptions{Settings: map[string]string{"autovacuum": "off"}}))
	return &agedOutbox{&site.Deployment{Site: s, Source: site.WAL, Broker: brokers.File(s)}, column, time.Now()}
}

// create makes the table. With ages, it has the partitions outbox_1, outbox_2 and so on between them, and a default one.
func (o *agedOutbox) create(ages ...time.Duration) {
	sql := "CREATE TABLE outbox (id uuid, at timestamptz, aggregatetype text DEFAULT 'order', aggregateid text DEFAULT 'k', payload json DEFAULT '1')"
	if len(ages) > 0 {
		sql += " PARTITION BY RANGE (" + o.column + "); CREATE TABLE outbox_rest PARTITION OF outbox DEFAULT"
	}
	o.Exec(sql + "; CREATE INDEX ON outbox (" + o.column + ")")
	for i := 1; i < len(ages); i++ {
		o.addPartition(i, ages[i-1], ages[i])
	}
}

func (o *agedOutbox) addPartition(n int, from, to time.Duration) {
	o.Exec(fmt.Sprintf("CREATE TABLE outbox_%d PARTITION OF outbox FOR VALUES FROM (%s) TO (%s)", n, o.value(from), o.value(to)))
}

// value returns a literal for the column with the age.
func (o *agedOutbox) value(age time.Duration) string {
	if o.column == "at" {
		return "'" + o.now.Add(-age).Format(time.RFC3339) + "'"
	}
	return fmt.Sprintf("'%012x7%019d'", o.now.Add(-age).UnixMilli(), 0)
}

// configure writes the file, with a role that init creates.
func (o *agedOutbox) configure(keys ...site.Keys) {
	if o.column == "at" {
		keys = append(keys, site.Keys{Table: "time_column: at"})
	}
	admin := o.DSN
	o.DSN = o.DSNOf(o.Name)
	o.Use(append(keys, site.Keys{Top: "log: {level: debug}"})...)
	o.DSN = admin
	o.Do(0, "init --admin-dsn "+admin)
}

// insert writes rows from an age on, each a step younger than the one before.
func (o *agedOutbox) insert(rows int, age, step time.Duration) {
	o.Exec(`INSERT INTO outbox (id, at)
		SELECT (lpad(to_hex(micros / 1000), 12, '0') || '7' || left(md5(random()::text), 19))::uuid, to_timestamp(micros / 1e6)
		FROM (SELECT $1::bigint + n * $2::bigint AS micros FROM generate_series(1, $3::int) n) times`,
		o.now.Add(-age).UnixMicro(), step.Microseconds(), rows)
}

func (o *agedOutbox) withBridge(do func(*site.Process)) {
	bridge := o.Run()
	bridge.AwaitState("streaming")
	do(bridge)
	bridge.Stop()
}

// withBlindBridge calls do beside a bridge that has sent all rows, and cannot read any for its audit.
func (o *agedOutbox) withBlindBridge(do func()) {
	o.Exec("REVOKE SELECT ON outbox FROM " + o.Name)
	o.withBridge(func(bridge *site.Process) {
		o.CaughtUp(bridge)
		do()
	})
	o.Exec("GRANT SELECT ON outbox TO " + o.Name)
}

// sendAndAudit leaves a table whose rows are all verified.
func (o *agedOutbox) sendAndAudit() {
	o.withBridge(func(bridge *site.Process) {
		o.CaughtUp(bridge)
		o.Do(0, "audit")
	})
}

func (o *agedOutbox) expectRows(table string, want int64) {
	o.T.Helper()
	if got := number(o.Site, "SELECT count(*) FROM "+table); got != want {
		o.T.Errorf("%s has %d rows, want %d", table, got, want)
	}
}

func (o *agedOutbox) expectAtMostTwice(small, large cost) {
	o.T.Helper()
	o.T.Logf("Postgres has read %d rows, and %d with ten times as many others", small.rows, large.rows)
	if large.rows > 2*small.rows || large.tempBytes > 0 {
		o.T.Errorf("got %+v, want at most twice %+v, and no temporary files", large, small)
	}
}
