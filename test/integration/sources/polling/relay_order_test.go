package polling

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const (
	relayStatus  = "status text DEFAULT 'pending'"
	creationTime = "created_at timestamptz DEFAULT now()"
	failFirst    = "UPDATE events SET status = 'failed' WHERE payload = '1'"
	flushCounts  = "; SELECT pg_stat_force_next_flush()"
	unknownOrder = "is not known"
)

// withEventsOfAKey creates a table with random ids, and inserts the events 0 to 3 in a transaction each.
func withEventsOfAKey(s *site.Site, columns string) *world {
	w := toFile(s)
	w.Exec("CREATE TABLE events (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregate_id text NOT NULL DEFAULT 'k', payload text, " + columns + ")")
	for _, payload := range []string{"0", "1", "2", "3"} {
		w.Exec("INSERT INTO events (payload) VALUES ($1)", payload)
	}
	return w
}

func TestThePrintedBackfillKeepsARetriedRowInItsPlace(t *testing.T) {
	t.Parallel()
	const sameTime = ", created_at timestamptz DEFAULT '2020-01-01'"
	for name, columns := range map[string]string{
		"creation time":    creationTime,
		"another name":     `"OccurredOnUtc" timestamp DEFAULT now()`,
		"time as a number": "creation_time bigint DEFAULT extract(epoch FROM now()) * 1000000",
		"sequence":         "n bigserial" + sameTime,
		"own column":       "walferry_order timestamptz DEFAULT clock_timestamp(), n int GENERATED ALWAYS AS IDENTITY (INCREMENT -1)" + sameTime,
	} {
		t.Run(name, func(t *testing.T) {
			w := withEventsOfAKey(site.New(t), relayStatus+", "+columns)
			w.Exec("UPDATE events SET status = 'published' WHERE payload = '0'")
			condition := advisedCondition(t, w.configNew("events", ""))
			w.Exec(failFirst + "; INSERT INTO events (payload) VALUES ('4')") // the relay is still running
			w.Start("init", "--backfill", "--where", condition).Exit(0, "published 4 rows")
			if got := strings.Join(w.values(), " "); got != "1 2 3 4" {
				t.Errorf("got the events %s, want 1 2 3 4", got)
			}
			mustNotSay(t, w.Said(), unknownOrder)
		})
	}
}

func TestTheOrderColumnOfATableWithoutAStatus(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ column, sql, want string }{
		"attempts":      {"attempts int", "", "created_at"},
		"updated":       {"phase int", "UPDATE events SET phase = 1 WHERE payload = '1'", "created_at"},
		"sequence":      {"place serial", "", "place"},
		"never updated": {"phase int", "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			w := withEventsOfAKey(site.New(t), creationTime+", "+c.column)
			w.Exec(c.sql + flushCounts)
			_, rest, _ := strings.Cut(w.Do(0, "config new -c - --table events --dsn "+w.DSN), "  order_column: ")
			if got, _, _ := strings.Cut(rest, "\n"); got != c.want {
				t.Errorf("got the order column %q, want %q", got, c.want)
			}
		})
	}
}

func TestPollingFindsTheCreationTimeToo(t *testing.T) {
	t.Parallel()
	w := withEventsOfAKey(site.New(t), "processed_on_utc timestamp, occurred_on_utc timestamp DEFAULT statement_timestamp()")
	w.configNew("events", "--source poll", "in the order of column occurred_on_utc")
	w.Do(0, "init")
	w.run()
	w.expect("0 1 2 3")
}

func TestAnUnknownOrderIsSaidBeforeABackfill(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ column, sql string }{
		"no column":       {"note text", ""},
		"only a date":     {"created_on date DEFAULT current_date", ""},
		"one transaction": {creationTime, "INSERT INTO events (payload) VALUES ('4'), ('5'); UPDATE events SET status = 'failed' WHERE payload = '4'"},
		"NULL":            {creationTime, "UPDATE events SET created_at = NULL WHERE payload = '1'"},
	} {
		t.Run(name, func(t *testing.T) {
			w := withEventsOfAKey(site.New(t), relayStatus+", "+c.column)
			w.Exec(failFirst + ";" + c.sql)
			w.configNew("events", "", unknownOrder)
			w.Do(64, "init", unknownOrder)
			said := w.Do(0, "init --backfill --where true", ": published ")
			if before, _, _ := strings.Cut(said, ": published "); !strings.Contains(before, unknownOrder) {
				t.Errorf("got %s, want a warning before the result", said)
			}
		})
	}
}

func TestEqualTimesOfSentRowsOrOtherKeysAreNoWarning(t *testing.T) {
	t.Parallel()
	w := withEventsOfAKey(site.New(t), relayStatus+", "+creationTime)
	w.Exec("INSERT INTO events (aggregate_id, status) VALUES ('k', 'sent'), ('k', 'sent'), ('k', 'pending'), ('other', 'pending')")
	w.Start("init", "--backfill", "--where", advisedCondition(t, w.configNew("events", ""))).Exit(0, "published 6 rows")
	mustNotSay(t, w.Said(), unknownOrder)
}

func TestCommitTimesDoNotOrderUpdatedRows(t *testing.T) {
	t.Parallel()
	pg := site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"track_commit_timestamp": "on"}})
	for name, s := range map[string]*site.Site{"on": site.On(t, pg), "off": site.New(t)} {
		t.Log("track_commit_timestamp is", name)
		w := withEventsOfAKey(s, relayStatus+", "+creationTime)
		w.Exec(failFirst + flushCounts)
		w.configNew("events", "")
		const option = "order_column: created_at"
		w.edit(option, "# no order")
		w.Do(0, "init --no-backfill")
		mustNotSay(t, w.Do(0, "doctor", "no column gives the order"), "track_commit_timestamp")
		w.Do(0, "drop --yes")

		w.Do(64, "init", unknownOrder, "set outbox."+option)
		w.edit("# no order", option)
		w.Do(0, "init --backfill")
		w.expect("0 1 2 3")
	}
}

func TestAVersionOrdersATransactionThatBeganEarlier(t *testing.T) {
	t.Parallel()
	for source, setUp := range map[string]string{"wal": "init --backfill", "poll": "init"} {
		t.Run(source, func(t *testing.T) {
			w := withEventsOfAKey(site.New(t), relayStatus+", aggregate_version int, "+creationTime)
			early, err := w.Connect().Begin(t.Context())
			w.Check(err)
			w.Exec("UPDATE events SET aggregate_version = payload::int; INSERT INTO events (payload, aggregate_version) VALUES ('4', 4)")
			_, err = early.Exec(t.Context(), "INSERT INTO events (payload, aggregate_version) VALUES ('5', 5)")
			w.Check(err)
			w.Check(early.Commit(t.Context()))

			says := "now() is the start of the transaction"
			if source == "poll" { // config new refuses now()
				w.Exec("ALTER TABLE events ALTER created_at DROP DEFAULT")
				says = "only if its values rise"
			}
			w.configNew("events", "--source "+source, says, "kafka.partitioner")
			w.edit("order_column: created_at", "order_column: aggregate_version")
			w.Do(0, setUp)
			w.run()
			w.expect("0 1 2 3 4 5")
			w.Exec("INSERT INTO events (aggregate_id, payload, aggregate_version) VALUES ('other', '6', 0)")
			w.expect("0 1 2 3 4 5 6")
		})
	}
}
