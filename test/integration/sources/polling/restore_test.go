package polling

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const exitGap = 67

// The standby stands for a backup too: it lacks the last commits, and uses their transaction IDs again.
func TestLostCommitsAreNoticed(t *testing.T) {
	t.Parallel()
	primary := site.Postgres(t, servers.PostgresOptions{})
	w := toKafka(site.On(t, primary)).setUp(bySnapshot.keys)
	p := w.run()
	w.Exec(insert(1))
	w.expect("1")
	p.Stop()
	w.Exec(insert(2))
	standby, err := primary.Standby(t.Context(), servers.StandbyOptions{Slot: "standby"})
	w.Check(err)
	t.Cleanup(func() { _ = standby.Close() })
	w.dsn = standby.DSN(w.Name)
	w.configure(bySnapshot.keys).Do(1, "doctor", "standby")
	p = w.Run()
	p.AwaitOutput("standby in recovery")
	p.Stop()
	w.Check(standby.Promote(t.Context()))

	w.dsn = w.DSN
	p = w.configure(bySnapshot.keys).run()
	w.Exec(insert(3))
	w.expect("1 2 3")
	p.Stop()

	w.DSN, w.dsn = standby.DSN(w.Name), standby.DSN(w.Name)
	w.Exec(insert(4))
	w.configure(bySnapshot.keys).Do(exitGap, "run", "older than its copy", "walferry repair")
	w.Do(1, "doctor", "older than its copy")
	p = w.run("--accept-gap")
	w.expect("1 2 3 2 4")
	p.Stop()
	w.Exec(insert(5))
	w.run()
	w.expect("1 2 3 2 4 5")
}

// Exit code 1 would make a service manager start the poller again and again.
func TestAGapThatNeedsAPersonEndsAPollerThatRecovers(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t)).setUp(bySnapshot.keys)
	p := w.run()
	w.Exec(insert(1))
	w.expect("1")
	p.Stop()
	w.Exec("UPDATE walferry_poll.pollers SET writes = 0") // as a restore from a copy of the server's files does
	p = w.Run("--recover")
	p.Exit(exitGap, "older than its copy", "walferry repair")
	for _, word := range []string{"slot", "publication"} {
		if strings.Contains(p.Output(), word) {
			t.Errorf("a poller speaks of a %s:\n%s", word, p.Output())
		}
	}
	w.Do(0, "repair --yes")
	w.run("--recover")
	w.Exec(insert(2))
	w.expect("1 2")
}

// The rows move as pg_dump moves them, into a cluster whose transaction IDs are lower.
func TestMoveToAnotherClusterIsNoticed(t *testing.T) {
	t.Parallel()
	old := toFile(site.New(t)).setUp(bySnapshot.keys)
	old.Exec("DO $$ BEGIN FOR i IN 1..300 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$")
	late := old.session("BEGIN;" + insert(1))
	old.Exec(insert(2))
	p := old.run()
	old.expect("2")
	p.Stop()
	late.do("COMMIT")
	old.Exec(insert(3))

	w := toFile(site.On(t, site.Postgres(t, servers.PostgresOptions{}))).setUp(bySnapshot.keys)
	w.Exec("ALTER TABLE outbox DISABLE TRIGGER walferry_xid; DELETE FROM walferry_poll.pollers; DELETE FROM walferry_state.checkpoints")
	for _, table := range []string{"outbox", "walferry_poll.pollers", "walferry_state.checkpoints"} {
		w.Exec("INSERT INTO "+table+" SELECT * FROM json_populate_recordset(NULL::"+table+", $1)", old.Query("SELECT json_agg(t) FROM "+table+" t"))
	}
	w.Exec("SELECT setval('outbox_seq_seq', 3); ALTER TABLE outbox ENABLE TRIGGER walferry_xid; BEGIN; SAVEPOINT a;" + insert(4) + "COMMIT")
	w.Do(exitGap, "run", "moved to another cluster", "walferry repair")
	w.Do(exitGap, "init", "moved to another cluster")
	w.Do(0, "init --accept-gap", "3 rows of table")
	w.run()
	w.expect("1 3 4")
	w.Exec("DO $$ BEGIN FOR i IN 1..3000 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$")
	w.Exec(insert(5))
	w.expect("1 3 4 5")
}

func TestReplacedTableIsNoticed(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t)).setUp(bySnapshot.keys)
	w.Exec(`CREATE TABLE next (LIKE outbox INCLUDING ALL); INSERT INTO next (aggregatetype, aggregateid, type, payload) VALUES ('a', 'k', 't', '2');
		CREATE TRIGGER walferry_xid BEFORE INSERT ON next FOR EACH ROW EXECUTE FUNCTION walferry_xid_xid()`)
	p := w.run()
	w.Exec(insert(1))
	w.expect("1")
	w.AwaitQuery("1", "SELECT progress->'public.outbox'->>'high' FROM walferry_poll.pollers")
	w.Exec("ALTER TABLE outbox RENAME TO former; ALTER TABLE next RENAME TO outbox")
	p.Exit(exitGap, "replaced")
	w.run("--accept-gap")
	w.expect("1 2")
}
