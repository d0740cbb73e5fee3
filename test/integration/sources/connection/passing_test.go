package connection

import (
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgerrcode"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// behindRelay returns a deployment without a configuration, and a relay to its Postgres.
func behindRelay(t *testing.T, source site.Source) (*site.Deployment, *relay) {
	t.Helper()
	t.Parallel()
	d := &site.Deployment{Site: site.New(t), Source: source}
	d.Broker = brokers.Kafka(d.Site)
	r := &relay{}
	address, err := url.Parse(d.DSN)
	d.Check(err)
	r.dsn = strings.Replace(d.DSN, address.Host, r.listen(t, address.Host), 1)
	return d, r
}

// relayed returns a deployment that is set up, and whose walferry reaches Postgres through a relay.
func relayed(t *testing.T, source site.Source) (*site.Deployment, *relay) {
	t.Helper()
	d, r := behindRelay(t, source)
	direct := d.DSN
	d.DSN = r.dsn
	d.SetUp()
	d.DSN = direct
	return d, r
}

// writeFive inserts the events a1 to a5 in one transaction.
func writeFive(d *site.Deployment) {
	d.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
		SELECT 'order', 'a', 'placed', to_jsonb('a' || n) FROM generate_series(1, 5) n`)
}

const (
	five      = "a1 a2 a3 a4 a5"
	secondRow = `"a2"`
)

func mustAdviseInOrder(t *testing.T, text string, steps ...string) {
	t.Helper()
	rest := strings.Join(strings.Fields(text), " ")
	for _, step := range steps {
		before, after, found := strings.Cut(rest, step)
		if last := steps[len(steps)-1]; !found || strings.Contains(before, last) {
			t.Fatalf("want the steps %q in this order:\n%s", steps, text)
		}
		rest = after
	}
}

func TestOneInternalErrorPasses(t *testing.T) {
	t.Parallel()
	for _, source := range []site.Source{site.WAL, site.Polling} {
		t.Run(source.Name, func(t *testing.T) {
			d, r := relayed(t, source)
			run := d.Run()
			run.AwaitState("streaming")
			r.rows.set(pgerrcode.InternalError, `"a1"`, 1)
			writeFive(d)
			run.AwaitOutput("session failed, trying again")
			d.Expect(five)
			run.Stop()
			d.Do(0, "dlq show", "no halt is recorded")
		})
	}
}

func TestAReaderNodeMayRefuseTheStreamOnce(t *testing.T) {
	d, r := relayed(t, site.WAL)
	run := d.Run()
	run.AwaitState("streaming")
	r.starts.set(pgerrcode.ObjectNotInPrerequisiteState, "START_REPLICATION", 1)
	d.Exec("SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1", d.Name)
	run.AwaitOutput("the error may pass")
	d.Write("a1")
	d.Expect("a1")
	run.Stop()
}

// Nothing restarts one entry of a process, and the others must not notice its errors.
func TestOneEntryOfThreeOutlastsAnError(t *testing.T) {
	d, r := relayed(t, site.WAL)
	address, _ := url.Parse(d.DSN)
	through := strings.Replace(d.DSN, address.Host, r.listen(t, address.Host), 1)
	entries := ""
	for i, dsn := range []string{through, d.DSN, d.DSN} {
		name := d.Name + []string{"", "_b", "_c"}[i]
		entries += fmt.Sprintf("  - {name: %s, dsn: '%s', slot: %[1]s, publication: p, outbox: [{table: outbox, topic: '%[1]s.{aggregatetype}'}]}\n", name, dsn)
	}
	d.Configure(fmt.Sprintf("databases:\n%skafka: {brokers: %q}\n", entries, site.Kafka(t)[0]))
	d.Do(0, "init")
	run := d.Run()
	d.AwaitQuery("3", "SELECT count(*) FROM pg_replication_slots WHERE active AND database = current_database()")
	run.AwaitState("streaming")
	r.starts.set(pgerrcode.ObjectNotInPrerequisiteState, "START_REPLICATION", 2)
	d.Exec("SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1", d.Name)
	run.AwaitOutput("the error may pass")
	d.Write("a1")
	d.Expect("a1")
	d.AwaitDo(0, "status") // it reads the instance's stored record, which may be older than the event
	for _, other := range []string{"_b", "_c"} {
		if n := run.Metric(fmt.Sprintf(`walferry_session_restarts_total{class="retry",database="%s"}`, d.Name+other)); n != "0" {
			t.Errorf("%s restarts of entry %s", n, other)
		}
	}
	run.Stop()
}

// expectWithRepeats is Expect for two instances. Postgres frees the slot at an error, so the standby may fence the leader
// before its last checkpoint, and then repeats an event.
func expectWithRepeats(d *site.Deployment, want string) {
	d.T.Helper()
	site.Await(d.T, "the events", func() error {
		var texts []string
		for _, m := range d.Broker.Messages() {
			texts = append(texts, m.Text())
		}
		if got := strings.Join(slices.Compact(texts), " "); got != want {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	})
}

func TestTwoInstancesOutlastAnInternalError(t *testing.T) {
	d, r := relayed(t, site.WAL)
	first := d.Run()
	first.AwaitState("streaming")
	second := d.Run()
	second.AwaitState("standby")
	r.rows.set(pgerrcode.InternalError, secondRow, always)
	writeFive(d)
	first.AwaitState("failed", "XX000")
	second.AwaitState("failed", "XX000")
	expectWithRepeats(d, "a1")
	mustAdviseInOrder(t, d.Do(0, "dlq show"), "server's log", "restart", "dlq skip")
	mustAdviseInOrder(t, d.Do(1, "status"), "server's log", "restart", "dlq skip")

	r.rows.set("", "", 0)
	expectWithRepeats(d, five)
	site.Await(t, "a leader and a standby", func() error {
		states := fmt.Sprint(first.Status()["state"], " ", second.Status()["state"])
		if states != "streaming standby" && states != "standby streaming" {
			return fmt.Errorf("the states are %s", states)
		}
		return nil
	})
	d.AwaitDo(0, "status")
	d.Do(0, "dlq show", "no halt is recorded")
	first.Stop()
	second.Stop()
}

// A session would fence the command, which writes its checkpoint after Postgres has freed the slot.
func TestNoRetryBeginsDuringASkip(t *testing.T) {
	d, r := relayed(t, site.WAL)
	r.rows.set(pgerrcode.InternalError, secondRow, always)
	writeFive(d)
	d.Do(65, "run --until-lsn "+d.Query("SELECT pg_current_wal_lsn()"), "server's log")
	skip := regexp.MustCompile(`walferry (dlq skip .*)`).FindStringSubmatch(d.Do(0, "dlq show"))[1]

	run := d.Run()
	run.AwaitState("waiting", "XX000")
	migration := d.Connect()
	_, err := migration.Exec(t.Context(), "BEGIN; LOCK outbox")
	d.Check(err)
	command := d.Start(strings.Fields(skip)...)
	run.AwaitOutput("`walferry dlq skip` runs")
	_, err = migration.Exec(t.Context(), "ROLLBACK")
	d.Check(err)
	command.Exit(0, "published 3 rows", "Postgres cannot send it")
	d.Write("a6")
	d.Expect("a1 a3 a4 a5 a6")
	run.Stop()
}

func TestACommandReadsARowAgainAfterAnInternalError(t *testing.T) {
	d, r := relayed(t, site.WAL)
	writeFive(d)
	r.rows.set(pgerrcode.InternalError, secondRow, 3) // the batch, and two reads of the row
	if lines := strings.Count(d.Do(0, "replay --from-table --to stdout"), "\n"); lines != 5 || !r.rows.isOver() {
		t.Errorf("%d rows are replayed, want 5", lines)
	}
	r.rows.set(pgerrcode.InternalError, secondRow, always)
	d.Do(0, "replay --from-table --to stdout", "skipped 1 event")
}

func TestAPollerEndsAtAnInternalErrorThatLasts(t *testing.T) {
	d, r := relayed(t, site.Polling)
	run := d.Run()
	run.AwaitState("streaming")
	r.rows.set(pgerrcode.InternalError, secondRow, always)
	d.Write("a1", "a2")
	run.Exit(1, "the error may pass", "Postgres cannot send the row")
	mustAdviseInOrder(t, run.Output(), "server's log", "restart", "delete it")
	d.Expect("a1")
}
