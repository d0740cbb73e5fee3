package setup

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

const outboxColumns = "id uuid DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, type text, payload json"

// withTables returns a Site that has run sql, and publishes tables to a file.
func withTables(t *testing.T, sql string, tables ...string) *site.Site {
	s := site.New(t)
	s.Exec(sql)

	var entries []string
	for _, table := range tables {
		entries = append(entries, "{table: "+table+", topic: t}")
	}
	s.Configure("databases: [{name: $NAME, dsn: '$DSN', slot: $NAME, publication: p, outbox: [" + strings.Join(entries, ", ") + "]}]\n" +
		"sink: {file: '" + filepath.Join(s.Dir, "events") + "'}\nstate: {store: postgres}")
	return s
}

func rowIn(table string) string {
	return "INSERT INTO " + table + " (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'placed', '1');"
}

func TestABackfillSaysIfTheOrderBetweenTablesIsUnknown(t *testing.T) {
	t.Parallel()
	const ownSequence, commonSequence = "seq bigserial", "seq bigint NOT NULL DEFAULT nextval('common')"
	for name, c := range map[string]struct {
		column, rows string
		isUnknown    bool
	}{
		"two sequences":       {ownSequence, rowIn("a") + rowIn("b"), true},
		"one table with rows": {ownSequence, rowIn("a") + rowIn("a"), false},
		"one sequence":        {commonSequence, rowIn("a") + rowIn("b"), false},
		"walferry_order":      {"walferry_order timestamptz DEFAULT clock_timestamp()", rowIn("a") + rowIn("b"), false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			columns := "(" + outboxColumns + ", " + c.column + ");"
			s := withTables(t, "CREATE SEQUENCE common; CREATE TABLE a "+columns+"CREATE TABLE b "+columns+c.rows, "a", "b")

			s.Do(0, "init --backfill")
			if got := strings.Contains(s.Said(), "the order between the tables is not known"); got != c.isUnknown {
				t.Errorf("got the note: %t, want %t:\n%s", got, c.isUnknown, s.Said())
			}
		})
	}
}

func TestInitWarnsOfTheOrderOnlyWithoutAColumn(t *testing.T) {
	t.Parallel()
	for column, warns := range map[string]bool{"seq bigserial": false, "seq bigint": true} {
		s := withTables(t, "CREATE TABLE outbox ("+outboxColumns+", sent_at timestamptz, "+column+");"+rowIn("outbox")+rowIn("outbox"), "outbox")

		s.Start("init").Wait()
		said := s.Said()
		if !strings.Contains(said, "sent_at") || strings.Contains(said, "is not known") != warns {
			t.Errorf("with %s: want advice about sent_at, and a warning: %t:\n%s", column, warns, said)
		}
	}
}

func TestInitSaysThatATableIsUnlogged(t *testing.T) {
	t.Parallel()
	s := withTables(t, "CREATE UNLOGGED TABLE outbox ("+outboxColumns+")", "outbox")
	const cure = `ALTER TABLE "public"."outbox" SET LOGGED`

	s.Do(1, "init", "is unlogged", cure)
	s.Exec(cure)
	s.Do(0, "init")
}
