package polling

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

const (
	randomIDs  = "id uuid PRIMARY KEY DEFAULT gen_random_uuid()"
	markedOnly = "progress: {by: boolean}"
	tenEvents  = "0 1 2 3 4 5 6 7 8 9"
)

// withOutbox creates a table for markedOnly that has these further columns.
func withOutbox(t *testing.T, columns string) *world {
	w := toFile(site.New(t))
	w.Exec("CREATE TABLE outbox (" + columns + ", aggregatetype text, aggregateid text NOT NULL, type text, payload json, sent boolean)")
	return w
}

// refusedConfigNew runs `config new`, which must fail, and returns its output.
func (w *world) refusedConfigNew(says string) string {
	w.T.Helper()
	p := w.Start("config", "new", "--source", "poll", "--table", "outbox", "--dsn", w.DSN)
	p.Exit(1, says)
	return p.Output()
}

// cure runs the statement in an output, which must not rewrite the table.
func (w *world) cure(output string) {
	w.T.Helper()
	const fileSQL = "SELECT pg_relation_filenode('outbox')"
	before := w.Query(fileSQL)
	statement := regexp.MustCompile(`ALTER (TABLE|SEQUENCE) [^;]*;`).FindString(output)
	if statement == "" {
		w.T.Fatalf("got no statement in %s", output)
	}
	w.Exec(statement)
	if w.Query(fileSQL) != before {
		w.T.Errorf("%s has rewritten the table", statement)
	}
}

func TestRandomIDsAreRefusedUntilTheyAreCured(t *testing.T) {
	t.Parallel()
	for name, refuse := range map[string]func(*world){
		"config new": func(w *world) {
			w.cure(w.refusedConfigNew("random ids"))
			w.configNew("outbox", "--source poll")
		},
		"init": func(w *world) {
			w.configure(markedOnly).Do(1, "init", "random ids")
			w.Do(1, "init", "order_column: walferry_order") // the first has left nothing that counts as a deployment
			w.cure(w.Said())
			w.configure("order_column: walferry_order, " + markedOnly)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := withOutbox(t, randomIDs)
			w.Exec(insert(0, 1, 2))
			w.Exec(insert(3, 4))
			refuse(w)
			w.Exec(insert(5, 6, 7, 8, 9))
			w.Do(0, "init")
			w.run()
			w.expect(tenEvents)
		})
	}
}

func TestTheStartOfATransactionIsRefusedUntilItIsCured(t *testing.T) {
	t.Parallel()
	for _, definition := range []string{
		"timestamptz DEFAULT now()", "timestamp DEFAULT (now() AT TIME ZONE 'utc')", "timestamp(0) DEFAULT CURRENT_TIMESTAMP", "date DEFAULT CURRENT_DATE",
		"timestamptz DEFAULT date_trunc('second', now())", "bigint DEFAULT extract(epoch FROM now())",
	} {
		t.Run(definition, func(t *testing.T) {
			t.Parallel()
			w := withOutbox(t, randomIDs+", created_at "+definition)
			w.cure(w.refusedConfigNew("the start of the transaction"))
			early := w.session("BEGIN; SELECT pg_current_xact_id()")
			w.Exec(insert(0, 1))
			early.do(insert(2, 3) + "COMMIT")
			mustNotSay(t, w.configNew("outbox", "--source poll"), "only if its values rise")
			w.Do(0, "init")
			w.run()
			w.expect("0 1 2 3")
		})
	}
}

func TestASequenceWithACacheIsRefusedUntilItIsCured(t *testing.T) {
	t.Parallel()
	w := withOutbox(t, "id bigint GENERATED ALWAYS AS IDENTITY (CACHE 50) PRIMARY KEY")
	w.configure(markedOnly).Do(1, "init", "CACHE 50")
	w.Check(os.Remove(w.Path))
	w.cure(w.refusedConfigNew("CACHE 50"))
	w.configNew("outbox", "--source poll")
	w.Do(0, "init")
	other := w.session(insert(0))
	w.Exec(insert(1))
	other.do(insert(2))
	w.run()
	w.expect("0 1 2")
}

func TestTimeOrderedIDsDoNotShuffleATransaction(t *testing.T) {
	t.Parallel()
	const coarse = "(lpad(to_hex((extract(epoch FROM clock_timestamp()) * 1000)::bigint), 12, '0') || '7' || substr(replace(gen_random_uuid()::text, '-', ''), 14))::uuid"
	for name, ids := range map[string]string{"rising": "uuidv7()", "random within a millisecond": coarse} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := withOutbox(t, "id uuid PRIMARY KEY DEFAULT "+ids+", "+creationTime)
			w.Exec(insert(0, 1, 2, 3, 4, 5, 6, 7, 8, 9))
			w.configNew("outbox", "--source poll")
			w.Do(0, "init")
			w.run()
			w.expect(tenEvents)
		})
	}
}

func TestOnlyAnOrderThatIsKnownToBeWrongIsRefused(t *testing.T) {
	t.Parallel()
	const assigned = "INSERT INTO outbox (id, aggregateid) VALUES "
	for name, c := range map[string]struct {
		columns, sql, keys string
		code               int
	}{
		"a written column":       {columns: randomIDs + ", " + creationTime, keys: "order_column: created_at, "},
		"the id as written":      {columns: randomIDs, keys: "order_column: id, "},
		"a time-ordered default": {columns: "id uuid DEFAULT uuidv7()", sql: assigned + "(gen_random_uuid(), 'k')"},
		"time-ordered rows":      {columns: randomIDs, sql: assigned + "(uuidv7(), 'k')"},
		"unknown ids":            {columns: "id text", sql: assigned + "('01ARZ3NDEKTSV4RRFFQ69G5FAV', 'k')"},
		"no key":                 {columns: randomIDs, keys: "columns: {aggregateid: ''}, "},
		"random rows":            {columns: "id text", sql: assigned + "(gen_random_uuid(), 'k')", code: 1},
		"a random default":       {columns: randomIDs, code: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := withOutbox(t, c.columns)
			w.Exec(c.sql)
			w.configure(c.keys+markedOnly).Do(c.code, "init")
			if got, want := strings.Contains(w.Said(), "random ids"), c.code != 0; got != want {
				t.Errorf("init says %s", w.Said())
			}
		})
	}
	t.Run("config new", func(t *testing.T) {
		t.Parallel()
		w := withOutbox(t, "id uuid DEFAULT uuidv7(), "+creationTime)
		mustNotSay(t, w.Do(0, "config new -c - --source poll --table outbox --dsn "+w.DSN), "order_column")
		w.Exec("ALTER TABLE outbox ALTER id SET DEFAULT gen_random_uuid(), DROP aggregateid")
		w.Do(0, "config new -c - --source poll --table outbox --dsn "+w.DSN)
	})
}

// Before Postgres 18, the ids that init makes are random within a millisecond.
func TestANewPolledTableHasAnOrder(t *testing.T) {
	t.Parallel()
	pg, err := site.SharedPostgres("14")
	if err != nil {
		t.Fatal(err)
	}
	for _, by := range []string{"status", "delete"} {
		t.Run(by, func(t *testing.T) {
			t.Parallel()
			w := toFile(site.On(t, pg)).setUp("progress: {by: " + by + "}")
			w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', 'k', 'placed', to_json(generate_series(0, 9))")
			w.run()
			w.expect(tenEvents)
			mustNotSay(t, w.Said(), "warning: table")
		})
	}
}

func TestAPollerWithAWrongOrderContinues(t *testing.T) {
	t.Parallel()
	release := site.Release(t, "da4b2144") // 0.10.0
	for name, columns := range map[string]string{"random ids": randomIDs, "now()": randomIDs + ", " + creationTime} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := withOutbox(t, columns)
			configNew := "config new -c - --source poll --table outbox --dsn " + w.DSN + " --sink file --url " + w.Dir + "/events"
			w.Binary = release
			text := w.Do(0, configNew)
			before, _, _ := strings.Cut(text, "admin:")
			w.Configure(before)
			w.Do(0, "init")
			former := w.run()
			w.Exec(insert(1))
			w.expect("1")

			w.Binary = ""
			w.Do(0, "init")
			order := regexp.MustCompile(`order_column: \w+`)
			if got, want := order.FindString(w.Do(0, configNew)), order.FindString(text); got != want {
				t.Errorf("got %q in a new file, want %q", got, want)
			}
			present := w.Run()
			present.AwaitState("standby")
			former.Stop()
			w.Exec(insert(2))
			w.expect("1 2")
			present.Stop()

			w.Binary = release
			w.run()
			w.Exec(insert(3))
			w.expect("1 2 3")
			mustNotSay(t, w.Said(), "use the new order")
		})
	}
}
