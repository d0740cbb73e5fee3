package polling

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// withTable returns a world that has the table events, with an id, a payload and more columns.
func withTable(t *testing.T, columns, sql string) *world {
	t.Helper()
	t.Parallel()
	w := toFile(site.New(t))
	w.Exec("CREATE TYPE step AS ENUM ('NEW', 'COMPLETED'); CREATE TABLE events (id bigserial PRIMARY KEY, payload text, " + columns + ");" + sql)
	return w
}

func mustNotSay(t *testing.T, output string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if strings.Contains(output, part) {
			t.Errorf("got %s, want no %q", output, part)
		}
	}
}

func TestAColumnWhoseDefaultSaysSentIsNotChosen(t *testing.T) {
	for name, columns := range map[string]string{
		"time":    "published_at timestamptz DEFAULT now()",
		"boolean": "published boolean DEFAULT true",
		"number":  "published smallint DEFAULT 1",
		"status":  "status text DEFAULT 'completed'",
	} {
		t.Run(name, func(t *testing.T) {
			w := withTable(t, columns, "INSERT INTO events (payload) VALUES ('1')")
			w.Do(1, "config new --source poll --table events --dsn "+w.DSN, "new rows would look sent")
			w.Exec("ALTER TABLE events ADD processed_at timestamptz(3) DEFAULT NULL")
			w.configNew("events", "--source poll", "does not say which rows are sent")
			w.Do(0, "init")
			w.run()
			w.expect("1")
			w.AwaitQuery("1", "SELECT count(processed_at) FROM events")
		})
	}
}

func TestInitRefusesAColumnWhoseDefaultSaysSent(t *testing.T) {
	for by, c := range map[string]struct{ column, flags string }{
		"timestamp": {"mark timestamptz DEFAULT now()", ""},
		"boolean":   {"mark boolean DEFAULT true", ""},
		"status":    {"mark text DEFAULT 'sent'", " --pending pending --sent sent"},
	} {
		t.Run(by, func(t *testing.T) {
			w := withTable(t, c.column, "")
			const says = "new rows look sent"
			w.Do(1, "config new --source poll --table events --progress-column mark --dsn "+w.DSN+c.flags, says)
			w.configure("table: events, columns: {aggregatetype: '', aggregateid: ''}, progress: {column: mark, by: " + by + "}")
			w.Do(1, "init", says, "ALTER mark DROP DEFAULT")
			w.Do(1, "doctor", says)
			w.Exec("ALTER TABLE events ALTER mark DROP DEFAULT")
			w.Do(0, "init")
		})
	}
}

func TestInitWarnsOfADefaultThatIsNotPending(t *testing.T) {
	w := withTable(t, "status text DEFAULT 'init'", "")
	w.configure("table: events, columns: {aggregatetype: '', aggregateid: ''}, progress: {by: status}")
	w.Do(0, "init", "warning: column status", "not among the pending values")
}

func TestConfigNewTakesTheValuesOfAStatusFromTheTable(t *testing.T) {
	const rows, many = "INSERT INTO events (status) VALUES ", "INSERT INTO events (status) SELECT 'done' FROM generate_series(1, 2000);"
	for name, c := range map[string]struct {
		column, sql string
		code        int
		says        string
	}{
		"empty":             {"text DEFAULT 'pending'", "", 0, `becomes "sent", which is a guess`},
		"capitals":          {"varchar(9) DEFAULT 'NEW'", "", 0, `becomes "SENT", which is a guess`},
		"constraint":        {"text DEFAULT 'pending' CHECK (status IN ('pending', 'ok'))", "", 1, `--sent. It has "ok" "pending"`},
		"letters":           {"char DEFAULT 'N'", "", 1, "say which with --sent"},
		"no default":        {"text", rows + "('pending'), ('sent')", 0, `warning        rows whose status is "pending" are published`},
		"two pending names": {"text", rows + "('init'), ('pending'), ('sent')", 1, `It has "init" "pending" "sent"`},
		"after many others": {"text", many + rows + "('new')", 0, `"done" in 2,000 rows, "new" in 1 row`},
	} {
		t.Run(name, func(t *testing.T) {
			w := withTable(t, "status "+c.column, c.sql)
			w.Do(c.code, "config new --source poll --table events --dsn "+w.DSN, c.says)
		})
	}
}

// advisedCondition returns the condition of the backfill that a command has advised, as a shell reads it.
func advisedCondition(t *testing.T, output string) string {
	t.Helper()
	m := regexp.MustCompile("`walferry init --backfill --where ([^`]+)`").FindStringSubmatch(output)
	if m == nil {
		t.Fatalf("got no condition in %s", output)
	}
	condition, err := exec.Command("sh", "-c", "printf %s "+m[1]).Output()
	if err != nil {
		t.Fatal(err)
	}
	return string(condition)
}

func TestTheAdvisedConditionSelectsTheRowsThatAreNotSent(t *testing.T) {
	for name, c := range map[string]struct{ columns, rows string }{
		"text":           {"status text", "(1, 'sent', 'COMPLETED'), (2, 'unsent', 'NEW')"},
		"enum":           {`"Status" step`, "(1, 'sent', 'COMPLETED'), (2, 'unsent', 'NEW')"},
		"only sent":      {"status text", "(1, 'sent', 'done'), (2, 'unsent', NULL)"},
		"number":         {"published smallint DEFAULT 0", "(1, 'sent', 1), (2, 'unsent', 0)"},
		"failed":         {"status text DEFAULT 'pending'", "(1, 'sent', 'published'), (2, 'unsent', 'failed')"},
		"claimed":        {"status text DEFAULT 'NEW'", "(1, 'sent', 'SENT'), (2, 'unsent', 'IN_PROGRESS')"},
		"boolean":        {"published boolean", "(1, 'sent', true), (2, 'unsent', NULL)"},
		"time of event":  {"published_at timestamptz DEFAULT now(), processed_at timestamptz", "(1, 'sent', now(), now()), (2, 'unsent', now(), NULL)"},
		"given up a row": {"processed_at timestamptz, abandoned_at timestamptz", "(1, 'given up', NULL, now()), (2, 'unsent', NULL, NULL)"},
	} {
		t.Run(name, func(t *testing.T) {
			w := withTable(t, c.columns, "INSERT INTO events VALUES "+c.rows)
			condition := advisedCondition(t, w.configNew("events", ""))
			asks := w.Start("init")
			asks.Exit(64)
			if got := advisedCondition(t, asks.Output()); got != condition {
				t.Errorf("init advises %s, and config new %s", got, condition)
			}
			w.Start("init", "--backfill", "--where", condition).Exit(0)
			w.expect("unsent")
		})
	}
}

func TestNoConditionIsAdvisedWithoutAValueFromTheTable(t *testing.T) {
	w := withTable(t, "status text", "INSERT INTO events VALUES (1, '', 'A'), (2, '', 'B')")
	mustNotSay(t, w.configNew("events", "", "a condition on that column", `"A" in 1 row, "B" in 1 row`), "pending")
}

func TestNoConditionIsAdvisedIfAValueIsUnclear(t *testing.T) {
	for name, c := range map[string]struct{ column, rows string }{
		"cancelled":       {"text DEFAULT 'pending'", "('sent'), ('pending'), ('cancelled')"},
		"in a constraint": {"text DEFAULT 'pending' CHECK (status IN ('pending', 'sent', 'dead'))", "('sent'), ('pending')"},
		"NULL":            {"text DEFAULT 'pending'", "('sent'), ('pending'), (NULL)"},
		"none is sent":    {"text DEFAULT 'pending'", "('pending')"},
		"numbers":         {"int DEFAULT 1", "(1), (2)"},
	} {
		t.Run(name, func(t *testing.T) {
			w := withTable(t, "status "+c.column, "INSERT INTO events (status) VALUES "+c.rows)
			w.configNew("events", "", "a condition on that column")
			w.Do(64, "init", "a condition on that column")
		})
	}
}

func TestInitShowsWhatAConditionLeavesOut(t *testing.T) {
	w := withTable(t, "status text, phase text", "INSERT INTO events VALUES (1, 's3cret', 'COMPLETED', 'x'), (2, '2', 'NEW', NULL), (3, '3', 'NEW', NULL)")
	w.configNew("events", "")
	wrong := w.Start("init", "--backfill", "--where", "phase = 'pending' AND payload <> ''")
	wrong.Exit(0, "the condition meets no row", `status is "NEW" in 2 rows, "COMPLETED" in 1 row`, `phase is NULL in 2 rows, "x" in 1 row`)
	mustNotSay(t, wrong.Output(), "s3cret")
	w.Do(0, "drop --yes")
	w.Start("init", "--backfill", "--where", "status = 'NEW'").Exit(0, `status is "COMPLETED" in 1 row`)
	w.expect("2 3")
}

const (
	heldColumns = `status text DEFAULT 'pending', "availableAt" timestamptz, abandoned_at timestamptz`
	heldRows    = `INSERT INTO events (payload, status, "availableAt", abandoned_at) VALUES ('day', 'pending', now() + '1 day', NULL),
		('week', 'pending', now() + '7 days', NULL), ('abandoned', 'pending', NULL, now()), ('old', 'sent', NULL, now()), ('due', 'pending', now(), NULL),
		('any', 'pending', NULL, NULL)`
)

func TestConfigNewHoldsRowsBackAsTheRelayDid(t *testing.T) {
	w := withTable(t, heldColumns, heldRows)
	w.configNew("events", "--source poll", "in the future in 2 unsent rows", "set in 1 unsent row")
	mustNotSay(t, w.Do(0, "init"), "may say")
	bridge := w.run()
	w.expect("due any")
	w.Exec(`UPDATE events SET "availableAt" = now() WHERE payload = 'week'`)
	w.expect("due any week")
	bridge.Stop()

	w.edit(`(?m)^ +where:.*\n`, "")
	w.Do(1, "doctor", `"availableAt"`, "in the future in 1 unsent row", "abandoned_at IS NULL")
}

func TestConfigNewKnowsTheColumnOfDelayedEvents(t *testing.T) {
	w := withTable(t, "due_at timestamptz NOT NULL, sent_at timestamptz", "")
	w.configNew("events", "--source poll", "only rows with due_at <= now()")
	w.Do(0, "init")
	w.Exec("INSERT INTO events (payload, due_at) VALUES ('later', now() + '1 day'), ('due', now())")
	w.run()
	w.expect("due")
}

func TestTheWALHasNoDelayedDelivery(t *testing.T) {
	w := withTable(t, heldColumns, heldRows)
	says := []string{`"availableAt"`, "in the future in 2 rows", "no delayed delivery", "abandoned_at", "set in 2 rows"}
	w.configNew("events", "", says...)
	w.Do(0, "init --no-backfill", says...)
	w.Do(1, "doctor", says...)
	w.Exec(`DELETE FROM events WHERE "availableAt" > now()`)
	w.Do(0, "doctor", "no delayed delivery") // a name alone does not make it fail
}

func TestColumnsWithOtherNamesAreNotPassedOver(t *testing.T) {
	w := withTable(t, "sent_at timestamptz, wake timestamptz, failed_at timestamptz, attempts int, expires_at timestamptz, hold boolean, exchange text",
		"INSERT INTO events (payload, wake, failed_at, attempts, expires_at) VALUES ('1', now() + '1 day', now(), 9, now())")
	says := []string{"(wake IS NULL OR wake <= now())", "failed_at IS NULL", "above 0 in 1 unsent row", "in the past in 1 unsent row", "(hold, exchange)"}
	w.configNew("events", "--source poll", says...)
	w.Do(0, "init", says...)
	w.run()
	w.expect("1") // a doubtful name holds back no row
}

func TestAdviceNeedsNoRightOnTheTable(t *testing.T) {
	w := withTable(t, heldColumns, heldRows)
	w.Exec("CREATE ROLE " + w.Name + " LOGIN")
	w.Do(0, "config new --table events --dsn "+w.DSNOf(w.Name), "no delayed delivery", "could not be counted", "a condition on that column")
}

func TestConfigNewNamesTheColumnsThatCouldHaveARole(t *testing.T) {
	w := withTable(t, "key bytea, partition_key text, body text, sent boolean, processed boolean", "")
	w.configNew("events", "--source poll",
		"column key is the key, but partition_key could be too", "but body could be too", "column processed could say which rows are sent")
}

func TestConfigNewTakesThePartition(t *testing.T) {
	w := withTable(t, "key text, partition int", "")
	w.configNew("events", "")
	w.Check(os.WriteFile(w.Dir+"/row.json", []byte(`{"id": 1, "key": "k", "payload": "", "partition": 2}`), 0o600))
	w.Do(0, `route --sample row.json --table "events"`, `"partition":2`)

	const command = "config new -c - --table events --dsn "
	mustNotSay(t, w.Do(0, command+w.DSN+" --sink nats", "does not read (partition)"), "partition:")
	w.Exec("INSERT INTO events (partition) VALUES (-1)")
	mustNotSay(t, w.Do(0, command+w.DSN, "negative numbers", "outbox.columns.partition"), "partition:")
}

func TestASequenceWithACacheIsReported(t *testing.T) {
	for name, sql := range map[string]string{
		"serial":   "ALTER SEQUENCE events_id_seq CACHE 50",
		"identity": "ALTER TABLE events DROP id, ADD id bigint GENERATED ALWAYS AS IDENTITY (CACHE 50)",
		"shared":   `CREATE SEQUENCE "Ids" CACHE 50; ALTER TABLE events ALTER id SET DEFAULT nextval('"Ids"')`,
	} {
		t.Run(name, func(t *testing.T) {
			w := withTable(t, "sent_at timestamptz", sql+"; CREATE INDEX ON events (id) WHERE sent_at IS NULL")
			cure := regexp.MustCompile(`ALTER SEQUENCE \S+ CACHE 1;`).FindString(w.configNew("events", "--source poll", "CACHE 50"))
			w.Do(0, "init", "CACHE 50", cure)
			w.Do(1, "doctor", "CACHE 50", cure)
			w.Exec(cure)
			mustNotSay(t, w.Do(0, "doctor"), "CACHE")
		})
	}
}
