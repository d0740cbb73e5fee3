package setup

import (
	"context"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// initBeside runs init until it waits, then does something, and returns its lines.
func initBeside(w *world.World, waits string, do func()) (did []string) {
	w.T.Helper()
	type result struct {
		did []string
		err error
	}
	done := make(chan result, 1)
	go func() {
		did, err := w.Commands().TryInit(false)
		done <- result{did, err}
	}()
	world.Await(w.T, "init to wait", func() error { return w.Postgres().WaitsForLock(waits) })
	do()
	r := <-done
	if r.err != nil {
		w.T.Fatal(r.err)
	}
	return r.did
}

// A migration that is open while init creates the slot may alter the publication. A bridge must not take that for a gap.
func TestPublicationIsAlteredWhileInitWaits(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Exec(world.OutboxTable)
	w.Exec("CREATE PUBLICATION walferry FOR TABLE outbox")
	migration := w.Postgres().Another()
	w.Postgres().On(migration, "BEGIN", "ALTER PUBLICATION walferry SET (publish = 'insert')")
	did := initBeside(w, "%pg_create_logical_replication_slot%", func() { w.Postgres().On(migration, "COMMIT") })
	mustDo(t, did, `table "public"."outbox" exists`, `publication "walferry" exists`, "created slot "+w.Prefix,
		"dropped slot "+w.Prefix+" again, because the publication was altered meanwhile", "created slot "+w.Prefix, world.FirstCheckpoint)
	want := w.Order("k", "1")
	w.DrainAll()
	w.MustPublish("order", want)
}

// Each replica of a deployment may run init when it starts. Then one does it, and the others find that it is done.
func TestSeveralInitsAtOnce(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	var inits sync.WaitGroup
	said := make([]string, 3)
	for i := range said {
		inits.Go(func() {
			if err := setup.Run(t.Context(), w.Open(), func(line string) { said[i] += line + "\n" }); err != nil {
				t.Error(err)
			}
		})
	}
	inits.Wait()
	if err := setup.Drop(t.Context(), w.Open(), false, func([]string) (bool, error) { // a person does not answer
		_, stderr := world.Walferry(t, "init", "--timeout", "10s", "--config", w.ConfigFile("")).Exit(1)
		if !strings.Contains(stderr, "pg_locks") {
			t.Errorf("init says %s", stderr)
		}
		return false, nil
	}, func(string) {}); err != nil {
		t.Error(err)
	}
	all := strings.Join(said, "")
	for _, once := range []string{"created table ", "created publication ", "created slot ", world.FirstCheckpoint} {
		if strings.Count(all, once) != 1 || strings.Contains(all, "gap") {
			t.Errorf("want one line with %q, and none of a gap:\n%s", once, all)
		}
	}
	want := w.Order("k", "1")
	w.DrainAll()
	w.MustPublish("order", want)
}

// A walsender leaves out what was written to a table before the table was published, also if it commits later. So init waits for those
// who have written to it, and other writers go on.
func TestInitAddsATableBesideWriters(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), func(c *config.Config) { c.Databases[0].Outbox[0].Table = "public.outbox" })
	w.Exec("CREATE TABLE added (LIKE outbox INCLUDING ALL)")
	outbox := w.Cfg.Databases[0].Outbox[0]
	outbox.Table = "public.added"
	w.Cfg.Databases[0].Outbox = append(w.Cfg.Databases[0].Outbox, outbox)
	insert := func(key string) string {
		return "INSERT INTO added (aggregatetype, aggregateid, type, payload) VALUES ('order', '" + key + "', 'T', '1')"
	}
	early, other := w.Postgres().Another(), w.Postgres().Another()
	w.Postgres().On(early, "BEGIN", insert("a"))
	w.Postgres().On(other, "BEGIN", "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'x', 'T', '1')")
	ctx, interrupt := context.WithCancel(t.Context())
	err := setup.Run(ctx, w.Open(), func(line string) {
		if strings.HasPrefix(line, "waits for") {
			interrupt()
		}
	})
	world.MustSay(t, world.AsError(t, err), bridge.Fatal, `"public"."added" was not published in time`, "pg_prepared_xacts")
	did := initBeside(w, "%LOCK TABLE%", func() {
		w.Exec("SET lock_timeout = '10s'; " + insert("beside")) // which queues behind the lock
		w.Postgres().On(early, insert("b"), "COMMIT")
	})
	mustDo(t, did, `table "public"."outbox" exists`, `table "public"."added" exists`, `publication "walferry" exists`, `waits for the transactions that have written to "public"."added"`,
		`added "public"."added" to publication "walferry"`, "slot "+w.Prefix+" exists", olderRows(`"public"."added"`))
	w.Postgres().On(other, insert("c"), "COMMIT")
	w.Exec(insert("d"))
	w.DrainAll()
	keys := func() (keys string) {
		for _, e := range w.Published("order") {
			keys += e.Key + " "
		}
		return keys
	}
	if got := keys(); got != "x c d " {
		t.Errorf("published %q, want x c d: all that was written after the table was added", got)
	}
	w.Postgres().ConfirmAll()
	if _, report := w.Commands().Reconcile(true); len(report) != 3 {
		t.Errorf("reconcile --repair says %+v, want the three rows that are older", report)
	}
	if got := strings.Fields(keys()); len(got) != 6 {
		t.Errorf("published %q after the repair, want all six", got)
	}
}

// Creating a slot waits for every transaction, in every database, also for those that nobody runs any more.
func TestInitOutlivesTimeoutsAndNamesPreparedTransactions(t *testing.T) {
	world.Parallel(t)
	pg := world.OwnPostgres(t, "17", servers.PostgresOptions{Settings: map[string]string{"max_prepared_transactions": "2"}})
	w := world.Bare(t, pg.DSN("postgres"), "", nil)
	w.Exec("CREATE TABLE other (id int)")
	w.Exec("BEGIN; INSERT INTO other VALUES (1); PREPARE TRANSACTION 'forgotten'")
	c := world.Walferry(t, "init", "--config", w.ConfigFile(""))
	world.Await(t, "init to wait", func() error { return w.Postgres().WaitsForLock("%pg_create_logical_replication_slot%") })
	if err := c.Cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	_, stderr := c.Exit(1)
	_, query, _ := strings.Cut(strings.TrimSuffix(stderr, ")\n"), "'gid': ")
	var gid, database, since string
	if err := w.Conn.QueryRow(t.Context(), "SELECT pid_or_gid, datname::text, xact_start::text FROM ("+query+") q").Scan(&gid, &database, &since); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	if gid != "forgotten" || database != w.Prefix || !strings.Contains(stderr, "ROLLBACK PREPARED") {
		t.Errorf("init says %s, and its query finds %s of %s", stderr, gid, database)
	}
	for _, setting := range []string{"statement_timeout", "lock_timeout", "transaction_timeout", "idle_session_timeout", "idle_in_transaction_session_timeout"} {
		w.Exec("ALTER DATABASE " + w.Prefix + " SET " + setting + " = '300ms'")
	}
	did := initBeside(w, "%pg_create_logical_replication_slot%", func() {
		w.Exec("SELECT pg_sleep(0.5)") // more than any of the timeouts
		w.Exec("ROLLBACK PREPARED 'forgotten'")
	})
	mustDo(t, did, `table "public"."outbox" exists`, `publication "walferry" exists`, "created slot "+w.Prefix, world.FirstCheckpoint)
}

// An init that cannot use Kafka leaves nothing behind that would keep WAL; one that was killed is finished by the next.
func TestInitFinishesWhatAnotherBegan(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	brokers := w.Cfg.Kafka.Brokers
	w.Cfg.Kafka.Brokers = []string{world.FreeAddr(t)}
	if did, err := w.Commands().TryInit(false); err == nil || len(did) != 0 {
		t.Errorf("init without brokers did %q: %v, want nothing", did, err)
	}
	w.Cfg.Kafka.Brokers = brokers
	w.Exec("CREATE TABLE outbox (id uuid, aggregatetype text, aggregateid text, type text, payload jsonb)")
	w.Exec("CREATE PUBLICATION walferry FOR TABLE outbox")
	w.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", w.Prefix)
	want := w.Emit("INSERT INTO outbox VALUES (gen_random_uuid(), 'order', 'k', 'T', '1')" + world.Returning)
	// Neither the slot's name nor a comment on the publication shows that walferry has made them.
	adopted := "note: adopted the existing slot " + w.Prefix + ", so `walferry drop` removes it. No other program, such as Debezium, may read it now"
	mustDo(t, w.Commands().Init(), `table "public"."outbox" exists`, `publication "walferry" exists`, "slot "+w.Prefix+" exists",
		olderRows(`"public"."outbox"`), world.FirstCheckpoint, adopted)
	w.DrainAll()
	w.MustPublish("order", want)

	w.Cfg.Checkpoint.Topic = w.Prefix + ".lost"
	did, err := w.Commands().TryInit(false)
	world.MustSay(t, world.AsError(t, err), bridge.Fatal, "it is not known what was published", "--adopt-slot", "walferry repair")
	if len(did) != 0 {
		t.Errorf("init did %q to a slot that was read", did)
	}
}

// Kafka goes away while the slot is created.
func TestInitWaitsForKafkaOnceThereIsASlot(t *testing.T) {
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Exec("CREATE TABLE other (id int)")
	var away atomic.Bool
	w.DialKafka = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if away.Load() {
			away.Store(false) // it is back for the next attempt
			return nil, syscall.ECONNREFUSED
		}
		return (&net.Dialer{}).DialContext(ctx, network, addr)
	}
	open := w.Postgres().Another()
	w.Postgres().On(open, "BEGIN", "INSERT INTO other VALUES (1)")
	did := initBeside(w, "%pg_create_logical_replication_slot%", func() {
		away.Store(true)
		w.Postgres().On(open, "COMMIT")
	})
	if len(did) != 5 || did[4] != world.FirstCheckpoint || !strings.HasPrefix(did[3], "waits for topic "+w.Cfg.Checkpoint.Topic+": ") {
		t.Errorf("init did %q, want it to wait for Kafka and then to write the first checkpoint", did)
	}
}
