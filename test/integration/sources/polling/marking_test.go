package polling

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

var byDelete = ways[4]

// trigger returns SQL that creates the trigger meddle, with that PL/pgSQL code.
func trigger(when, code string) string {
	kind, rest := "", ""
	if event, ok := strings.CutPrefix(when, "DEFERRED "); ok {
		kind, when, rest = "CONSTRAINT", "AFTER "+event, "INITIALLY DEFERRED"
	}
	return fmt.Sprintf(`CREATE FUNCTION meddle() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN %s; END$$;
		CREATE %s TRIGGER meddle %s ON outbox %s FOR EACH ROW EXECUTE FUNCTION meddle();`, code, kind, when, rest)
}

func TestMarkThatKeepsFailingStops(t *testing.T) {
	t.Parallel()
	const (
		named   = `trigger "meddle"`
		pending = "still pending after they were marked"
		undo    = "IF NEW.status = 'sent' THEN UPDATE outbox SET status = 'pending' WHERE id = NEW.id; END IF; RETURN NULL"
		hide    = "UPDATE outbox SET type = 'deleted' WHERE id = OLD.id"
	)
	raise := func(state string) string {
		return trigger("AFTER UPDATE", "RAISE 'secret' USING errcode = '"+state+"'")
	}
	for name, c := range map[string]struct {
		way           way
		sql, why, who string
	}{
		"missing table":    {byStatus, trigger("AFTER UPDATE", "INSERT INTO outbox_log VALUES (1); RETURN NULL"), `"outbox_log" does not exist`, named},
		"raises a retry":   {byStatus, raise("40001"), "40001", named},
		"raises read-only": {byStatus, raise("25006"), "25006", named},
		"constraint":       {byStatus, "ALTER TABLE outbox ADD CONSTRAINT never CHECK (status <> 'sent');", "23514", `constraint "never"`},
		"skipped":          {byStatus, trigger("BEFORE UPDATE", "RETURN NULL"), pending, named},
		"undone at commit": {byStatus, trigger("DEFERRED UPDATE", undo), pending, named},
		"undone in a subtransaction without an index": {
			byStatus, "ALTER TABLE outbox DROP CONSTRAINT outbox_pkey;" +
				trigger("AFTER UPDATE", undo+"; EXCEPTION WHEN division_by_zero THEN RETURN NULL"), pending, named,
		},
		"soft delete":    {byDelete, trigger("BEFORE DELETE", hide+"; RETURN NULL"), pending, named},
		"inserted again": {byDelete, trigger("AFTER DELETE", "INSERT INTO outbox OVERRIDING SYSTEM VALUE SELECT OLD.*; RETURN NULL"), pending, named},
		"rule":           {byDelete, "CREATE RULE keep AS ON DELETE TO outbox DO INSTEAD " + hide + " RETURNING outbox.*;", pending, `rule "keep"`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := toFile(site.New(t)).setUp(c.way.keys)
			w.Exec(c.sql + insert(1, 2))
			p := w.Run()
			w.awaitEnd(p, 2)
			p.Exit(1, "public", "outbox", c.why, strings.ReplaceAll(c.who, `"`, `\"`))
			w.expect("1 2")
			if strings.Contains(w.Said(), "secret") {
				t.Error("walferry has printed the message of a trigger, which may quote a row")
			}
		})
	}
}

// awaitEnd waits until a process ends, and fails as soon as there are more events than most.
func (w *world) awaitEnd(p *site.Process, most int) {
	w.T.Helper()
	site.Await(w.T, "the end of walferry", func() error {
		if got := w.values(); len(got) > most {
			w.T.Fatalf("got the events %q, want at most %d", got, most)
		}
		if !p.Ended() {
			return fmt.Errorf("got %v", p.Status())
		}
		return nil
	})
}

// A new session cannot know that the row is delivered, so it repeats it. That must end.
func TestMarkThatEndsItsConnectionStops(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t)).setUp(byStatus.keys)
	w.Exec(trigger("AFTER UPDATE", "PERFORM pg_terminate_backend(pg_backend_pid()); RETURN NULL") + insert(1))
	p := w.Run()
	w.awaitEnd(p, 5)
	p.Exit(1, "cannot be marked", "meddle")
}

func TestMarkThatFailsForAWhileRepeatsNothing(t *testing.T) {
	t.Parallel()
	for name, code := range map[string]string{
		"twice with any error":       "IF nextval('tries') <= 2 THEN PERFORM FROM missing; END IF",
		"often with one that passes": "IF nextval('tries') <= 8 THEN PERFORM pg_cancel_backend(pg_backend_pid()), pg_sleep(60); END IF",
		"never but inserts a row": `IF NEW.payload::text = '1' THEN
			INSERT INTO outbox (aggregatetype, aggregateid, type, payload, status) VALUES ('order', 'k', 'logged', '0', 'sent'); END IF`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := toFile(site.New(t)).setUp(byStatus.keys)
			w.Exec("CREATE SEQUENCE tries;" + trigger("AFTER UPDATE", code+"; RETURN NULL") + insert(1, 2))
			p := w.run()
			w.AwaitQuery("0", "SELECT count(*) FROM outbox WHERE status = 'pending'")
			p.Stop()
			w.expect("1 2")
		})
	}
}

// The statistics know of no pending row. Neither the condition nor the search for rows that a trigger has left pending may read the backlog each time.
func TestBacklogWithATriggerAndAConditionIsReadOnce(t *testing.T) {
	t.Parallel()
	const rows = 10_000
	w := toFile(site.New(t))
	w.poll += ", batch: 100"
	w.setUp("order_column: seq, progress: {by: status, where: seq > 0}")
	w.Exec(trigger("BEFORE UPDATE", "RETURN NEW") + fmt.Sprintf(`ALTER TABLE outbox SET (autovacuum_enabled = off);
		INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'a', 'k', 't', to_json(n) FROM generate_series(1, %d) n`, rows))
	p := w.run()
	for i, r := range w.awaitCount(rows) {
		if r.Value != fmt.Sprint(i+1) {
			t.Fatalf("event %d: got %s", i+1, r.Value)
		}
	}
	p.Stop()
	if got := w.read(liveRows); got > 15*rows {
		t.Errorf("a backlog of %d rows has cost %d rows", rows, got)
	}
}

func TestMarksHaveTheTimeZoneOfTheDatabase(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t))
	w.Exec("CREATE TABLE outbox (id serial PRIMARY KEY, payload text, sent_at timestamp, updated_at timestamp); INSERT INTO outbox (payload) VALUES ('1');" +
		trigger("BEFORE UPDATE", "NEW.updated_at := now(); RETURN NEW") + "ALTER DATABASE " + w.Name + " SET TimeZone = 'Asia/Seoul'")
	w.setUp(plain + "progress: {by: timestamp}").run()
	w.AwaitQuery("1", "SELECT count(sent_at) FROM outbox")
	got := w.Query(`SELECT concat_ws(' ', round(extract(epoch FROM now() AT TIME ZONE 'Asia/Seoul' - sent_at) / 3600), sent_at = updated_at) FROM outbox`)
	if got != "0 t" {
		t.Errorf("hours since the mark, and whether the trigger has the same time: got %s, want 0 t", got)
	}
}

func TestSwitchWritesNothingThatTheSlotSends(t *testing.T) {
	t.Parallel()
	w := toFile(apart(t))
	w.Exec(`CREATE TABLE outbox (id serial, payload text, sent_at timestamptz) PARTITION BY LIST (sent_at);
		CREATE TABLE pending PARTITION OF outbox FOR VALUES IN (NULL); CREATE TABLE sent PARTITION OF outbox DEFAULT;
		INSERT INTO outbox (payload) VALUES ('a')`)
	p := w.setUp(plain + "progress: {by: timestamp}").run()
	w.AwaitQuery("1", "SELECT count(*) FROM sent")
	p.Stop()
	w.Exec("INSERT INTO outbox (payload) VALUES ('b'), ('c')")
	w.Do(0, "switch-to-wal")
	w.toWAL()
	w.Exec("INSERT INTO outbox (payload) VALUES ('d')")
	w.run()
	w.expect("a b c d")
}

func TestSwitchThatFailsLateRepeatsNothing(t *testing.T) {
	t.Parallel()
	w := toFile(apart(t)).setUp(byStatus.keys)
	w.Exec("ALTER TABLE walferry_poll.pollers ADD CONSTRAINT stay CHECK (switched IS NULL);" + insert(1))
	w.Do(1, "switch-to-wal", "published the last 1 row", "polling continues")
	w.Exec("ALTER TABLE walferry_poll.pollers DROP CONSTRAINT stay;" + insert(2))
	w.Do(0, "switch-to-wal")
	w.expect("1 2")
}
