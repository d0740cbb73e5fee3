package tenants

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// schemas is a deployment with the tenants t_a and t_b, which have delivered a1 and b1. Its broker cannot be read back, so a repair that
// publishes too much shows as a duplicate.
type schemas struct {
	*site.Deployment
	audits bool
	bridge *site.Process
}

const outboxColumns = `(id uuid DEFAULT gen_random_uuid(), aggregatetype text DEFAULT 'order', aggregateid text, type text, payload text,
	at timestamptz DEFAULT '2020-01-01 05:30Z', PRIMARY KEY (at, id))`

func createSQL(schema string) string {
	return fmt.Sprintf("CREATE SCHEMA %s; CREATE TABLE %[1]s.outbox %s;", schema, outboxColumns)
}

func publishSQL(schema string) string { return "ALTER PUBLICATION p ADD TABLE " + schema + ".outbox;" }

func eventSQL(schema, text string) string {
	return fmt.Sprintf("INSERT INTO %s.outbox (aggregateid, payload) VALUES ('%c', '%s');", schema, text[0], text)
}

func signUpSQL(schema, text string) string {
	return createSQL(schema) + publishSQL(schema) + eventSQL(schema, text)
}

func newSchemas(on *site.Site, audits bool) *schemas {
	s := &schemas{Deployment: &site.Deployment{Site: on, Source: site.WAL, Broker: brokers.Webhook(on)}, audits: audits}
	s.Exec(createSQL("t_a") + createSQL("t_b"))
	s.read("t_*.outbox")
	s.Do(0, "init")
	s.start()
	s.Exec(eventSQL("t_a", "a1") + eventSQL("t_b", "b1"))
	s.CaughtUp()
	return s
}

// read writes a configuration with these entries of outbox.
func (s *schemas) read(tables ...string) {
	var entries []string
	for _, table := range tables {
		entries = append(entries, "{table: '"+table+"', topic: '$NAME.order', time_column: at}")
	}
	s.Configure(fmt.Sprintf("databases: [{name: $NAME, dsn: '$DSN', %s, audit: %t, outbox: [%s]}]\nsink: {%s}\ncheckpoint: {interval: 100ms}",
		s.Source.Keys.Database, s.audits, strings.Join(entries, ", "), s.Broker.Keys().Sink))
}

func (s *schemas) start() {
	s.T.Helper()
	s.bridge = s.Run()
	s.bridge.AwaitState("streaming")
}

// migrate runs transactions, and waits until the bridge has noticed them.
func (s *schemas) migrate(stopped bool, transactions ...string) {
	s.T.Helper()
	if stopped {
		s.bridge.Stop()
	}
	for _, sql := range transactions {
		s.Exec(sql)
	}
	if stopped {
		s.start()
	} else {
		s.awaitCheck()
	}
	s.CaughtUp()
}

// awaitCheck waits until the bridge has checked the catalog, and has stored a streak for each table.
func (s *schemas) awaitCheck() {
	s.T.Helper()
	site.Await(s.T, "a check of the catalog", func() error {
		s.bridge.AwaitState("streaming")
		missing := s.Query(`SELECT count(*) FROM pg_publication_rel WHERE NOT EXISTS (SELECT FROM walferry_state.checkpoints
			WHERE CASE WHEN key LIKE '%/streak/1' THEN convert_from(value, 'UTF8')::json -> 'tables' -> prrelid::regclass::text ->> 'oid' END = prrelid::text)`)
		if missing != "0" {
			return fmt.Errorf("the streak lacks %s tables", missing)
		}
		return nil
	})
}

// expectAudit runs an audit, which must find these rows.
func (s *schemas) expectAudit(verified, unknown, unsent int) {
	s.T.Helper()
	var got []struct {
		Verified int `json:"verified_rows"`
		Unknown  int `json:"unknown_rows"`
		Unsent   int `json:"unsent_rows"`
	}
	s.Check(json.Unmarshal([]byte(s.Do(68*min(unsent, 1), "audit --json")), &got))
	if got[0].Verified != verified || got[0].Unknown != unknown || got[0].Unsent != unsent {
		s.T.Fatalf("got %+v, want %d verified, %d unknown and %d unsent rows", got[0], verified, unknown, unsent)
	}
}

// warned reports whether the bridge has warned of older rows of a tenant.
func (s *schemas) warned(schema string) bool {
	for line := range strings.Lines(s.Said()) {
		if strings.Contains(line, "new to this slot") && strings.Contains(line, schema+`\"`) {
			return true
		}
	}
	return false
}

// bothWays runs a test with a property, and without it.
func bothWays(t *testing.T, property string, test func(*testing.T, bool)) {
	t.Parallel()
	for _, has := range []bool{true, false} {
		t.Run(fmt.Sprint(property, "=", has), func(t *testing.T) {
			t.Parallel()
			test(t, has)
		})
	}
}

func TestUnsentRowsOfANewTableRaiseTheAlarm(t *testing.T) {
	bothWays(t, "stopped", func(t *testing.T, stopped bool) {
		s := newSchemas(site.New(t), true)
		s.migrate(stopped,
			createSQL("t_c")+eventSQL("t_c", "x1")+publishSQL("t_c")+eventSQL("t_c", "c1"),
			createSQL("t_d")+eventSQL("t_d", "y1")+publishSQL("t_d"),
			signUpSQL("t_e", "e1"))
		s.expectAudit(3, 0, 2)
		s.AwaitDo(1, "status", "t_c.outbox", "walferry repair")
		s.Do(0, "repair --yes")
		s.Expect("a1 b1 c1 e1 x1 y1")
		s.expectAudit(6, 0, 0)
	})
}

func TestUnsentRowsOfAnUnpublishedTableFollowTheAdvice(t *testing.T) {
	bothWays(t, "audit", func(t *testing.T, audits bool) {
		s := newSchemas(site.New(t), audits)
		s.Exec(createSQL("t_c") + eventSQL("t_c", "c1"))
		s.bridge.Exit(1, "`walferry repair`")
		s.Do(0, "repair --yes", "t_c.outbox", "then run `walferry repair` again")
		if strings.Contains(s.Said(), "no row will be published") {
			t.Error("the repair denies that a row will be published")
		}
		s.start()
		if audits {
			s.AwaitDo(1, "status", "t_c.outbox")
		}
		s.Do(0, "repair --yes")
		s.Expect("a1 b1 c1")

		s.Exec(createSQL("t_d") + eventSQL("t_d", "d1"))
		s.bridge.Exit(1, "`walferry init`")
		s.Do(1, "status", "walferry init")
		s.Do(0, "init", "`walferry repair`")
		s.start()
		s.Do(0, "repair --yes")
		s.Expect("a1 b1 c1 d1")
	})
}

func TestUnsentRowsAreNotReportedForCorrectTenants(t *testing.T) {
	bothWays(t, "stopped", func(t *testing.T, stopped bool) {
		s := newSchemas(site.New(t), true)
		s.migrate(stopped,
			signUpSQL("t_c", "c1"),
			"ALTER SCHEMA t_a RENAME TO t_renamed",
			signUpSQL("t_draft", "d1")+"ALTER SCHEMA t_draft RENAME TO t_d",
			signUpSQL("t_e", "e1")+"ALTER TABLE t_e.outbox ALTER id TYPE text USING upper(id::text) || '!'")
		s.expectAudit(3, 2, 0)
		s.Expect("a1 b1 c1 d1 e1")
		if s.warned("t_c") || s.warned("t_renamed") {
			t.Error("the log warns of a correct tenant")
		}

		// A wider pattern adds a table, whose earlier row nobody has sent.
		s.Exec(createSQL("wider") + eventSQL("wider", "w1") + publishSQL("wider"))
		s.read("*.outbox")
		s.migrate(true)
		s.expectAudit(3, 2, 1)
	})
}
