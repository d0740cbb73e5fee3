package integration

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/ops/setup"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// waitsForLock fails unless a statement like this one waits for a lock.
func (w *world) waitsForLock(statement string) error {
	if w.query("SELECT count(*)::text FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock' AND query LIKE $1", statement) == "0" {
		return errors.New("nobody waits")
	}
	return nil
}

// initBeside runs init until it waits, then does something, and returns its lines.
func (w *world) initBeside(waits string, do func()) (did []string) {
	w.t.Helper()
	type result struct {
		did []string
		err error
	}
	done := make(chan result, 1)
	go func() {
		did, err := w.tryInit(false)
		done <- result{did, err}
	}()
	await(w.t, "init to wait", func() error { return w.waitsForLock(waits) })
	do()
	r := <-done
	if r.err != nil {
		w.t.Fatal(r.err)
	}
	return r.did
}

// A migration that is open while init creates the slot may alter the publication. A bridge must not take that for a gap.
func TestPublicationIsAlteredWhileInitWaits(t *testing.T) {
	w := bareWorld(t, newest(t), "", nil)
	w.exec(outboxTable)
	w.exec("CREATE PUBLICATION walferry FOR TABLE outbox")
	migration := w.another()
	w.on(migration, "BEGIN", "ALTER PUBLICATION walferry SET (publish = 'insert')")
	did := w.initBeside("%pg_create_logical_replication_slot%", func() { w.on(migration, "COMMIT") })
	mustDo(t, did, `table "public"."outbox" exists`, `publication "walferry" exists`, "created slot "+w.prefix,
		"dropped slot "+w.prefix+" again, because the publication was altered meanwhile", "created slot "+w.prefix, firstCheckpoint)
	want := w.order("k", "1")
	w.drainAll()
	w.mustPublish("order", want)
}

// Each replica of a deployment may run init when it starts. Then one does it, and the others find that it is done.
func TestSeveralInitsAtOnce(t *testing.T) {
	w := bareWorld(t, newest(t), "", nil)
	var inits sync.WaitGroup
	said := make([]string, 3)
	for i := range said {
		inits.Go(func() {
			if err := setup.Run(t.Context(), w.wiring(), func(line string) { said[i] += line + "\n" }); err != nil {
				t.Error(err)
			}
		})
	}
	inits.Wait()
	if err := setup.Drop(t.Context(), w.wiring(), false, func([]string) (bool, error) { // a person does not answer
		_, stderr := walferry(t, "init", "--timeout", "1s", "--config", w.configFile("")).exit(1)
		if !strings.Contains(stderr, "pg_locks") {
			t.Errorf("init says %s", stderr)
		}
		return false, nil
	}, func(string) {}); err != nil {
		t.Error(err)
	}
	all := strings.Join(said, "")
	for _, once := range []string{"created table ", "created publication ", "created slot ", firstCheckpoint} {
		if strings.Count(all, once) != 1 || strings.Contains(all, "gap") {
			t.Errorf("want one line with %q, and none of a gap:\n%s", once, all)
		}
	}
	want := w.order("k", "1")
	w.drainAll()
	w.mustPublish("order", want)
}

// A walsender leaves out what was written to a table before the table was published, also if it commits later. So init waits for those
// who have written to it, and other writers go on.
func TestInitAddsATableBesideWriters(t *testing.T) {
	w := newWorld(t, newest(t), func(c *config.Config) { c.Databases[0].Outbox[0].Table = "public.outbox" })
	w.exec("CREATE TABLE added (LIKE outbox INCLUDING ALL)")
	outbox := w.cfg.Databases[0].Outbox[0]
	outbox.Table = "public.added"
	w.cfg.Databases[0].Outbox = append(w.cfg.Databases[0].Outbox, outbox)
	insert := func(key string) string {
		return "INSERT INTO added (aggregatetype, aggregateid, type, payload) VALUES ('order', '" + key + "', 'T', '1')"
	}
	early, other := w.another(), w.another()
	w.on(early, "BEGIN", insert("a"))
	w.on(other, "BEGIN", "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'x', 'T', '1')")
	ctx, interrupt := context.WithCancel(t.Context())
	err := setup.Run(ctx, w.wiring(), func(line string) {
		if strings.HasPrefix(line, "waits for") {
			interrupt()
		}
	})
	mustSay(t, asError(t, err), bridge.Fatal, `"public"."added" was not published in time`, "pg_prepared_xacts")
	did := w.initBeside("%LOCK TABLE%", func() {
		w.exec("SET lock_timeout = '10s'; " + insert("beside")) // which queues behind the lock
		w.on(early, insert("b"), "COMMIT")
	})
	mustDo(t, did, `table "public"."outbox" exists`, `table "public"."added" exists`, `publication "walferry" exists`, `waits for the transactions that have written to "public"."added"`,
		`added "public"."added" to publication "walferry"`, "slot "+w.prefix+" exists", olderRows(`"public"."added"`))
	w.on(other, insert("c"), "COMMIT")
	w.exec(insert("d"))
	w.drainAll()
	keys := func() (keys string) {
		for _, e := range w.published("order") {
			keys += e.key + " "
		}
		return keys
	}
	if got := keys(); got != "x c d " {
		t.Errorf("published %q, want x c d: all that was written after the table was added", got)
	}
	w.confirmAll()
	if _, report := w.reconcile(true); len(report) != 3 {
		t.Errorf("reconcile --repair says %+v, want the three rows that are older", report)
	}
	if got := strings.Fields(keys()); len(got) != 6 {
		t.Errorf("published %q after the repair, want all six", got)
	}
}

// Creating a slot waits for every transaction, in every database, also for those that nobody runs any more.
func TestInitOutlivesTimeoutsAndNamesPreparedTransactions(t *testing.T) {
	pg := ownPostgres(t, "17", servers.PostgresOptions{Settings: map[string]string{"max_prepared_transactions": "2"}})
	w := bareWorld(t, pg.DSN("postgres"), "", nil)
	w.exec("CREATE TABLE other (id int)")
	w.exec("BEGIN; INSERT INTO other VALUES (1); PREPARE TRANSACTION 'forgotten'")
	c := walferry(t, "init", "--config", w.configFile(""))
	await(t, "init to wait", func() error { return w.waitsForLock("%pg_create_logical_replication_slot%") })
	if err := c.cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	_, stderr := c.exit(1)
	_, query, _ := strings.Cut(strings.TrimSuffix(stderr, ")\n"), "'gid': ")
	var gid, database, since string
	if err := w.conn.QueryRow(t.Context(), "SELECT pid_or_gid, datname::text, xact_start::text FROM ("+query+") q").Scan(&gid, &database, &since); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	if gid != "forgotten" || database != w.prefix || !strings.Contains(stderr, "ROLLBACK PREPARED") {
		t.Errorf("init says %s, and its query finds %s of %s", stderr, gid, database)
	}
	for _, setting := range []string{"statement_timeout", "lock_timeout", "transaction_timeout", "idle_session_timeout", "idle_in_transaction_session_timeout"} {
		w.exec("ALTER DATABASE " + w.prefix + " SET " + setting + " = '300ms'")
	}
	did := w.initBeside("%pg_create_logical_replication_slot%", func() {
		w.exec("SELECT pg_sleep(0.5)") // more than any of the timeouts
		w.exec("ROLLBACK PREPARED 'forgotten'")
	})
	mustDo(t, did, `table "public"."outbox" exists`, `publication "walferry" exists`, "created slot "+w.prefix, firstCheckpoint)
}

// An init that cannot use Kafka leaves nothing behind that would keep WAL; one that was killed is finished by the next.
func TestInitFinishesWhatAnotherBegan(t *testing.T) {
	w := bareWorld(t, newest(t), "", nil)
	brokers := w.cfg.Kafka.Brokers
	w.cfg.Kafka.Brokers = []string{freeAddr(t)}
	if did, err := w.tryInit(false); err == nil || len(did) != 0 {
		t.Errorf("init without brokers did %q: %v, want nothing", did, err)
	}
	w.cfg.Kafka.Brokers = brokers
	w.exec("CREATE TABLE outbox (id uuid, aggregatetype text, aggregateid text, type text, payload jsonb)")
	w.exec("CREATE PUBLICATION walferry FOR TABLE outbox")
	w.exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", w.prefix)
	want := w.emit("INSERT INTO outbox VALUES (gen_random_uuid(), 'order', 'k', 'T', '1')" + returning)
	mustDo(t, w.init(), `table "public"."outbox" exists`, `publication "walferry" exists`, "slot "+w.prefix+" exists", olderRows(`"public"."outbox"`), firstCheckpoint)
	w.drainAll()
	w.mustPublish("order", want)

	w.cfg.Checkpoint.Topic = w.prefix + ".lost"
	did, err := w.tryInit(false)
	mustSay(t, asError(t, err), bridge.Fatal, "it is not known what was published", "--adopt-slot", "walferry reconcile")
	if len(did) != 0 {
		t.Errorf("init did %q to a slot that was read", did)
	}
}

// Kafka goes away while the slot is created.
func TestInitWaitsForKafkaOnceThereIsASlot(t *testing.T) {
	w := bareWorld(t, newest(t), "", nil)
	w.exec("CREATE TABLE other (id int)")
	var away atomic.Bool
	w.dialKafka = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if away.Load() {
			away.Store(false) // it is back for the next attempt
			return nil, syscall.ECONNREFUSED
		}
		return (&net.Dialer{}).DialContext(ctx, network, addr)
	}
	open := w.another()
	w.on(open, "BEGIN", "INSERT INTO other VALUES (1)")
	did := w.initBeside("%pg_create_logical_replication_slot%", func() {
		away.Store(true)
		w.on(open, "COMMIT")
	})
	if len(did) != 5 || did[4] != firstCheckpoint || !strings.HasPrefix(did[3], "waits for topic "+w.cfg.Checkpoint.Topic+": ") {
		t.Errorf("init did %q, want it to wait for Kafka and then to write the first checkpoint", did)
	}
}
