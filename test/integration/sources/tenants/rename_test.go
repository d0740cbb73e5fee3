package tenants

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const renameSQL = "ALTER SCHEMA tenant_b RENAME TO tenant_z;"

// startRouted runs a bridge with a topic for each schema, and a publication of all tables. It has delivered a1 and b1.
func startRouted(t *testing.T, version, keys string) *saas {
	t.Parallel()
	s := newSaaS(t, version, brokers.JetStream, keys)
	file, err := os.ReadFile(s.Path)
	s.Check(err)
	s.Check(os.WriteFile(s.Path, []byte(strings.Replace(string(file), "{aggregatetype}", "{table.schema}", 1)), 0o600))
	s.Exec("ALTER ROLE walferry SUPERUSER; CREATE PUBLICATION walferry FOR ALL TABLES WITH (publish = 'insert', publish_via_partition_root)")
	s.as("app", cloneSQL("a")+cloneSQL("b"))
	s.Do(0, "init")
	s.Broker.Listen()
	s.stream()
	s.as("app", emitSQL("a", "a1")+emitSQL("b", "b1"))
	s.CaughtUp()
	return s
}

func (s *saas) expectOf(tenant, want string) {
	s.T.Helper()
	s.ExpectIn(s.Name+".tenant_"+tenant, want)
}

func (s *saas) sessions() int { return strings.Count(s.bridge.Output(), "server_version") }

func (s *saas) awaitSessions(want int) {
	s.T.Helper()
	site.Await(s.T, "a new walsender", func() error {
		if got := s.sessions(); got != want {
			return fmt.Errorf("got %d sessions, want %d", got, want)
		}
		return nil
	})
}

// wantKept runs prune, which must leave the row with a text.
func (s *saas) wantKept(tenant, text string) {
	s.T.Helper()
	said := s.Do(0, "prune --keep 1ms")
	if s.Query("SELECT count(*) FROM tenant_"+tenant+".outbox WHERE payload #>> '{}' = $1", text) != "1" {
		s.T.Fatalf("prune has deleted %s: %s", text, said)
	}
}

// This is the check in docs/reference/earlier-versions.md.
func TestASchemaThatWasRenamedBeforeTheUpgrade(t *testing.T) {
	s := startRouted(t, "15", "audit: true")
	s.bridge.Stop()
	s.Binary = site.Release(t, "72e1db4f") // 0.7.0
	s.stream()
	s.as("app", emitSQL("b", "b2"))
	s.expectOf("b", "b1 b2")
	s.as("app", renameSQL+emitSQL("z", "y1"))
	s.expectOf("b", "b1 b2 y1")
	s.bridge.Stop()

	s.Binary = ""
	s.stream()
	s.Do(68, "reconcile")
	s.Do(0, "replay --from-table --in-place --table tenant_z.outbox --since 1h")
	s.expectOf("z", "b1 b2 y1")
}

// Under *, the open transaction keeps the slot before the rename.
func TestAHeldConfirmationKeepsNoFormerName(t *testing.T) {
	s := startRouted(t, "15", "audit: true")
	s.Exec("ALTER SYSTEM SET synchronous_commit = local")
	s.Exec("ALTER SYSTEM SET synchronous_standby_names = '*'")
	s.Exec("SELECT pg_reload_conf()")
	s.bridge.Stop()
	_, err := s.Connect().Exec(t.Context(), "BEGIN; SELECT pg_current_xact_id()")
	s.Check(err)
	s.stream()
	s.as("app", emitSQL("b", "b2"))
	s.expectOf("b", "b1 b2")
	s.as("app", renameSQL)
	s.awaitSessions(2)
	s.as("app", emitSQL("z", "y1"))
	s.expectOf("z", "y1")
	s.awaitSessions(2)
}

func TestLaterRowsGetTheNewNameOfTheirSchema(t *testing.T) {
	for _, version := range servers.PostgresVersions() {
		t.Run(version, func(t *testing.T) {
			s := startRouted(t, version, "audit: true")
			s.as("app", renameSQL+emitSQL("z", "y1"))
			if version >= "16" {
				s.expectOf("z", "y1")
				s.Do(0, "audit")
				s.awaitSessions(1)
				return
			}
			s.expectOf("b", "b1 y1")
			s.wantKept("z", "y1")
			s.awaitSessions(2)
			s.bridge.AwaitOutput("`walferry repair`")
			s.wantKept("z", "y1")
			s.wantRows("a", "0")
			s.as("app", emitSQL("z", "z1"))
			s.expectOf("z", "z1")
			s.Do(0, "repair --yes")
			s.expectOf("z", "z1 b1 y1")
			s.Do(0, "prune --keep 1ms")
			s.wantRows("z", "0")
			s.awaitSessions(2)
		})
	}
}

func TestASchemaIsRenamedIntoThePattern(t *testing.T) {
	for _, keys := range []string{"audit: false", "audit: true"} {
		t.Run(keys, func(t *testing.T) {
			s := startRouted(t, "15", keys)
			for _, sql := range []string{cloneSQL("c"), emitSQL("c", "c0")} { // the commit of DDL would renew the name
				s.as("app", strings.ReplaceAll(sql, "tenant_c", "staging"))
			}
			s.CaughtUp()
			s.as("app", "ALTER SCHEMA staging RENAME TO tenant_c;"+emitSQL("c", "c1"))
			s.bridge.AwaitOutput("the patterns of outbox have changed")
			s.as("app", emitSQL("a", "a2"))
			s.CaughtUp()
			s.as("app", strings.Replace(emitSQL("c", "d1"), "'c'", "'d'", 1)) // either walsender may get it
			s.wantKept("c", "c1")
			s.awaitSessions(2)
			s.Do(0, "repair --yes")
			s.as("app", emitSQL("c", "c2"))
			s.expectOf("c", "c0 c1 d1 c2")
			s.Do(0, "prune --keep 1ms")
			s.wantRows("c", "0")
		})
	}
}

func TestASchemaIsRenamedInTheBacklog(t *testing.T) {
	s := startRouted(t, "15", "audit: true")
	s.bridge.Stop()
	s.as("app", emitSQL("b", "b2"))
	s.as("app", renameSQL)
	// It is alone in its period, which totals would verify.
	s.as("app", `INSERT INTO tenant_z.outbox (aggregateid, payload, created_at) VALUES ('y', '"y1"', now() - interval '3d')`)
	s.stream()
	s.awaitSessions(2)
	s.wantKept("z", "y1")
	s.as("app", emitSQL("z", "z1"))
	s.expectOf("z", "z1")
	s.expectOf("b", "b1 b2 y1")
}

// A transaction that has written before the rename gives the former name to the next walsender too.
func TestATransactionOutlastsARename(t *testing.T) {
	s := startRouted(t, "15", "audit: false")
	open := s.Connect()
	_, err := open.Exec(t.Context(), "BEGIN;"+emitSQL("b", "b2"))
	s.Check(err)
	s.as("app", renameSQL)
	s.awaitSessions(2)
	_, err = open.Exec(t.Context(), emitSQL("z", "z1")+"COMMIT")
	s.Check(err)
	s.awaitSessions(3)
	s.wantKept("z", "z1")
	s.as("app", emitSQL("z", "z2"))
	s.expectOf("z", "z2")
}

func TestASignUpNeedsNoNewWalsender(t *testing.T) {
	s := startRouted(t, "15", "audit: true")
	for _, name := range []string{"c", "d", "e"} { // each prune waits for a check of the catalog
		s.as("app", cloneSQL(name)+emitSQL(name, name+"1"))
		s.as("app", "GRANT USAGE ON SCHEMA tenant_"+name+" TO other")
		s.Do(0, "prune --keep 1ms")
		s.wantRows(name, "0")
	}
	s.awaitSessions(1)
}

// With its state in Postgres, an idle bridge postpones the checkpoint that passes the rename.
func TestAnIdleBridgeReplacesItsWalsender(t *testing.T) {
	t.Parallel()
	s := newSaaS(t, "15", brokers.Webhook, "audit: false")
	s.as("app", cloneSQL("b"))
	s.init()
	s.as("app", emitSQL("b", "b1"))
	s.as("app", renameSQL)
	s.stream()
	s.awaitSessions(2)
	s.Expect("b1")
}
