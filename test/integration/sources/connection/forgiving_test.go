package connection

import (
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgerrcode"

	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/site"
)

// pollTables lets d poll tables in this order.
func pollTables(d *site.Deployment, dsn, progress string, names ...string) {
	var tables []string
	for _, name := range names {
		tables = append(tables, fmt.Sprintf("{table: %s, topic: '$NAME.{aggregatetype}', progress: {by: %s}}", name, progress))
	}
	d.Configure(fmt.Sprintf("kafka: {brokers: %q}\ncheckpoint: {topic: $NAME-state, interval: 100ms}\n"+
		"databases: [{name: $NAME, dsn: '%s', source: poll, poll: {interval: 100ms}, outbox: [%s]}]",
		d.Broker.Address(), dsn, strings.Join(tables, ", ")))
	d.Do(0, "init")
}

// pollThreeTables lets d poll a busy table, the table outbox, and an empty one.
func pollThreeTables(d *site.Deployment, dsn, progress string) {
	pollTables(d, dsn, progress, "busy", "outbox", "empty")
	d.Load("INSERT INTO busy (aggregatetype, aggregateid, type, payload) VALUES ('busy', $1, 'placed', $2)", 20)
}

// retries returns how many sessions of a running process were followed by another one.
func retries(d *site.Deployment, p *site.Process) int {
	n, _ := strconv.Atoi(p.Metric(fmt.Sprintf(`walferry_session_restarts_total{class="retry",database=%q}`, d.Name)))
	return n
}

// awaitRetries waits until a process has had n retries. It must not end.
func awaitRetries(d *site.Deployment, p *site.Process, n int) {
	d.T.Helper()
	site.Await(d.T, "a retry", func() error {
		if p.Ended() {
			d.T.Fatalf("walferry has ended before retry %d", n)
		}
		if got := retries(d, p); got < n {
			return fmt.Errorf("got %d, want %d", got, n)
		}
		return nil
	})
}

// awaitStandingBy waits until a process has stood by for several looks of its guard.
func awaitStandingBy(d *site.Deployment, p *site.Process) {
	d.T.Helper()
	site.Await(d.T, "standing by", func() error {
		since, err := time.Parse(time.RFC3339, p.AwaitState("standby")["since"].(string))
		if err == nil && time.Since(since) < 17*time.Second {
			return fmt.Errorf("only since %s", since)
		}
		return err
	})
}

// damagedRow inserts a row into outbox, at which the relay of damage answers as for a damaged TOAST value.
const damagedRow = `INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'a', 'placed', '"damaged"')`

func damage(r *relay) { r.rows.set(pgerrcode.DataCorrupted, `"damaged"`, always) }

func TestABusyTableDoesNotForgiveADamagedOne(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		progress  string
		instances int
	}{"snapshot": {"snapshot", 1}, "delete": {"delete", 1}, "two instances": {"snapshot", 2}} {
		t.Run(name, func(t *testing.T) {
			d, r := behindRelay(t, site.Polling)
			pollThreeTables(d, r.dsn, c.progress)
			damage(r)
			all := startInstances(d, c.instances)
			d.Exec(damagedRow)
			awaitEndAtDamage(d, all)
		})
	}
}

func startInstances(d *site.Deployment, n int) (all []*site.Process) {
	for _, state := range []string{"streaming", "standby"}[:n] {
		p := d.Run()
		p.AwaitState(state)
		all = append(all, p)
	}
	return all
}

func awaitEndAtDamage(d *site.Deployment, all []*site.Process) {
	for _, p := range all {
		site.Await(d.T, "the end", func() error {
			n := retries(d, p)
			if n > 2 {
				d.T.Fatalf("%d sessions have failed, and walferry still tries again", n)
			}
			if !p.Ended() {
				return fmt.Errorf("%d retries", n)
			}
			return nil
		})
		p.Exit(1, "Postgres cannot send the row", pgerrcode.DataCorrupted)
	}
}

// On a slow link, each instance sees the other advance in the backlogs before that reaches the damaged table.
func TestTwoSlowInstancesDoNotForgiveEachOther(t *testing.T) {
	d, r := behindRelay(t, site.Polling)
	dsn, err := url.Parse(r.dsn)
	d.Check(err)
	proxy := netfault.NewProxy(t, dsn.Host)
	proxy.Carry = func(to net.Conn, chunk []byte, _ bool) error {
		<-time.After(time.Duration(len(chunk)) * 2 * time.Microsecond) // 500 kB/s
		_, err := to.Write(chunk)
		return err
	}
	dsn.Host = proxy.Listener.Addr().String()
	busy := []string{"b1", "b2", "b3", "b4", "b5", "b6"}
	pollTables(d, dsn.String(), "snapshot", append(busy, "outbox")...)
	damage(r)
	all := startInstances(d, 2)
	sql := damagedRow
	for _, table := range busy {
		sql += "; INSERT INTO " + table + " (aggregatetype, aggregateid, type, payload) SELECT 'busy', 'b', 't', to_jsonb(repeat('x', 100000)) FROM generate_series(1, 400)"
	}
	d.Exec(sql)
	awaitEndAtDamage(d, all)
}

func TestSeparateErrorsOfOneTableDoNotAddUp(t *testing.T) {
	t.Parallel()
	for _, progress := range []string{"snapshot", "delete"} {
		t.Run(progress, func(t *testing.T) {
			d, r := behindRelay(t, site.Polling)
			pollThreeTables(d, r.dsn, progress)
			run := d.Run()
			run.AwaitState("streaming")
			var written []string
			for _, text := range []string{"a1", "a2", "a3"} {
				r.rows.set(pgerrcode.InternalError, `"`+text+`"`, 1)
				d.Write(text)
				written = append(written, text)
				awaitRetries(d, run, len(written))
				d.Expect(strings.Join(written, " "))
				site.AwaitMore(run) // of the busy table
			}
			run.Stop()
		})
	}
}

func TestSeparateErrorsOfAStandbyDoNotAddUp(t *testing.T) {
	d, r := behindRelay(t, site.WAL)
	d.SetUp()
	d.Run().AwaitState("streaming")
	direct := d.DSN
	d.DSN = r.dsn
	d.Use()
	d.DSN = direct
	standby := d.Run()
	standby.AwaitState("standby")
	for n := range 3 {
		if n > 0 {
			awaitStandingBy(d, standby)
		}
		before := retries(d, standby)
		r.rows.set(pgerrcode.ObjectNotInPrerequisiteState, "UTF8"+d.Name, always) // the row that describes the server
		d.AwaitQuery("true", `SELECT bool_or(pg_terminate_backend(pid)) FROM pg_stat_activity
			WHERE datname = current_database() AND query LIKE '%walferry:active%' AND pid <> pg_backend_pid()`)
		awaitRetries(d, standby, before+1)
		r.rows.set("", "", 0)
	}
	standby.AwaitState("standby")
	standby.Stop()
}

func TestTheOtherInstancesProgressForgivesALeader(t *testing.T) {
	t.Parallel()
	for _, source := range []site.Source{site.WAL, site.Polling} {
		t.Run(source.Name, func(t *testing.T) {
			d, r := relayed(t, source)
			first := d.Run()
			first.AwaitState("streaming")
			r.rows.set(pgerrcode.InternalError, `"a1"`, always)
			d.Write("a1")
			awaitRetries(d, first, 2)
			first.Signal(syscall.SIGSTOP)

			r.rows.set("", "", 0)
			second := d.Run()
			d.Expect("a1")
			first.Signal(syscall.SIGCONT)
			awaitStandingBy(d, first)

			// The first instance takes over, and fails before it has progress of its own.
			first.Signal(syscall.SIGSTOP)
			second.Stop()
			r.rows.set(pgerrcode.InternalError, secondRow, 1)
			d.Write("a2")
			first.Signal(syscall.SIGCONT)
			awaitRetries(d, first, 3)
			d.Expect("a1 a2")
			first.Stop()
		})
	}
}

func TestALockedRowDoesNotMakeSeparateErrorsAddUp(t *testing.T) {
	d, r := behindRelay(t, site.Polling)
	pollThreeTables(d, r.dsn, "delete")
	d.Exec("INSERT INTO empty (aggregatetype, aggregateid, type, payload) VALUES ('locked', 'k', 'placed', '1')")
	_, err := d.Connect().Exec(t.Context(), "BEGIN; SELECT FROM empty FOR KEY SHARE")
	d.Check(err)
	run := d.Run()
	for n, text := range []string{"a1", "a2", "a3"} {
		run.AwaitState("streaming", "cannot be marked")
		d.AwaitQuery("0", "SELECT count(*) FROM outbox")
		r.rows.set(pgerrcode.InternalError, `"`+text+`"`, 1)
		d.Write(text)
		awaitRetries(d, run, n+1)
	}
	d.AwaitQuery("0", "SELECT count(*) FROM outbox")
}
