package polling

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

const scheduledTable = `CREATE TABLE outbox (id serial PRIMARY KEY, payload text, created_at timestamptz DEFAULT '2026-03-01 10:00+00', sent_at timestamp,
	"availableAt" timestamp DEFAULT now(), abandoned_at timestamptz); CREATE INDEX ON outbox (id) WHERE sent_at IS NULL;`

// scheduled returns the keys for scheduledTable.
func scheduled(by, where string) string {
	return plain + "time_column: created_at, progress: {by: " + by + ", where: '" + strings.ReplaceAll(where, "'", "''") + "'}"
}

const due = `"availableAt" <= now() AND abandoned_at IS NULL -- not before, and not given up`

func TestConditionHoldsRowsBack(t *testing.T) {
	t.Parallel()
	for by, zone := range map[string]string{"timestamp": "Asia/Seoul", "delete": "America/Denver"} {
		t.Run(by, func(t *testing.T) {
			t.Parallel()
			w := toFile(site.New(t))
			w.poll = "interval: 20ms, lease: 30s"
			w.Exec(scheduledTable + "ALTER DATABASE " + w.Name + " SET TimeZone = '" + zone + "'")
			w.session(`INSERT INTO outbox (payload, "availableAt", abandoned_at) VALUES
				('later', now() + interval '1 hour', NULL), ('given-up', now(), now()), ('unknown', NULL, NULL), ('a', now(), NULL), ('b', now(), NULL)`)
			w.configure(scheduled(by, due)+", headers: {at: created_at}").Do(0, "init", "2 rows of table", "progress.where holds back 3 rows")
			w.Do(0, "find 4", "waiting")
			w.run()
			w.expect("a b")
			if got, want := w.Broker.Messages()[0].Headers["at"], "2026-03-01 10:00:00+00"; got != want {
				t.Errorf("got the header %q, want %q", got, want)
			}
			w.AwaitQuery("3", "SELECT count(*) FROM outbox WHERE sent_at IS NULL")
			w.Do(0, "status", "0 rows wait", "3 rows", "flowing")
			w.Do(0, "doctor", "progress.where holds back 3 rows")
			w.Do(0, "find 1", "held back", "progress.where")
			w.session(`UPDATE outbox SET "availableAt" = now() + interval '300 ms' WHERE payload = 'later'`)
			w.expect("a b later")
		})
	}
}

func TestNoCommandPublishesOrDeletesARowThatIsHeldBack(t *testing.T) {
	t.Parallel()
	w := toJetStream(apart(t))
	w.Exec(scheduledTable + `INSERT INTO outbox (payload, "availableAt") VALUES ('later', now() + interval '1 hour'), ('a', now())`)
	p := w.setUp(scheduled("timestamp", due)).run()
	w.expect("a")
	w.Do(0, "reconcile --repair", "1 row is held back")
	w.Do(0, "replay --from-table --in-place", "1 event is left to polling")
	w.Do(0, "settle --assume-delivered")
	w.Do(0, "prune --keep 1ms", "deleted 1 row", "kept 1 old row that polling has not sent")
	w.Do(1, "switch-to-wal", "holds back 1 row", "remove progress.where")
	w.Exec(`INSERT INTO outbox (payload) VALUES ('b'); UPDATE outbox SET "availableAt" = now() WHERE payload = 'later'`)
	w.expect("a a later b")
	p.Stop()
	w.configure(scheduled("timestamp", "")).Do(0, "switch-to-wal")
}

func TestBadConditionIsExplained(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t))
	w.Exec(scheduledTable + "INSERT INTO outbox (payload) VALUES ('secret')")
	w.setUp(scheduled("timestamp", ""))
	for where, want := range map[string]string{
		"available_at <= now()":         `column "available_at" does not exist`,
		"id":                            "must be type boolean",
		"true) OR (true":                "syntax error",
		"true; SELECT 1":                "multiple commands",
		"true ORDER BY 1":               "SQLSTATE 42",
		"id = $1":                       "SQLSTATE",
		"abandoned_at < 'never'":        `"never"`,
		"payload::int > 0":              "SQLSTATE 22P02",
		"nextval('outbox_id_seq') > 0 ": "read-only",
	} {
		w.configure(scheduled("timestamp", where))
		for _, command := range []string{"init", "run", "doctor", "prune --keep 1ms"} {
			w.Do(1, command, `progress.where does not fit table "public"."outbox"`, want)
		}
	}
	w.Exec("DELETE FROM outbox")
	p := w.configure(scheduled("timestamp", "1 / payload::int > 0")).run()
	w.Exec("INSERT INTO outbox (payload) VALUES ('0')")
	p.Exit(1, "progress.where", "22012")
	if strings.Contains(w.Said(), "secret") {
		t.Error("walferry has printed a payload")
	}
}

func TestChangedConditionIsChecked(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t))
	w.Exec(scheduledTable + "INSERT INTO outbox (payload, abandoned_at) VALUES ('given-up', now())")
	w.setUp(scheduled("timestamp", "")).setUp(scheduled("timestamp", "id > 0"))
	w.configure(scheduled("timestamp", due)).Do(exitGap, "init", "progress.where", "would be held back")
	w.Do(0, "init --accept-gap")
	for _, where := range []string{"", `"availableAt" <= now()`} {
		w.configure(scheduled("timestamp", where))
		for command, code := range map[string]int{"init": exitGap, "run": exitGap, "doctor": 1} {
			w.Do(code, command, "progress.where", "would be published", "init --accept-gap")
		}
	}
	w.configure(plain+"table: other, progress: {by: delete}").Do(exitGap, "init", "has nothing in common")
	w.expect("")
	w.configure(scheduled("timestamp", "")).Do(0, "init --accept-gap")
	w.run()
	w.expect("given-up")
}
