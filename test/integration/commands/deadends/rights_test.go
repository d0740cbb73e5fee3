package deadends

import (
	"net/url"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// newShopWithRole is newShop with an ordinary role for walferry. It returns the flag that names the administrator.
func newShopWithRole(t *testing.T, source site.Source) (_ *shop, role, asAdmin string) {
	s := site.New(t)
	d := &shop{Deployment: &site.Deployment{Site: s, Source: source, Broker: brokers.Webhook(s)}, cell: cell{source, "webhook"}}
	role = "role_" + s.Name
	admin := s.DSN
	d.Exec(migration)
	s.DSN = s.DSNOf(role)
	d.Use(site.Keys{Table: "order_column: seq"})
	s.DSN = admin
	asAdmin = " --admin-dsn " + admin
	d.Do(0, "init"+asAdmin)
	d.Broker.Listen()
	d.flowsAgain().Stop()
	return d, role, asAdmin
}

// flowsAgain starts a bridge, and waits until it has published a new row and all others.
func (s *shop) flowsAgain() *site.Process {
	s.T.Helper()
	bridge := s.Run()
	s.write(1)
	s.awaitRows()
	return bridge
}

func TestRepairAsAnAdministratorRestoresTheRole(t *testing.T) {
	t.Parallel()
	const withoutRights = "DROP OWNED BY $ROLE" // as after pg_restore --no-acl
	for name, c := range map[string]struct {
		source site.Source
		fault  string
	}{
		"no right to replicate": {site.WAL, "ALTER ROLE $ROLE NOREPLICATION"},
		"no rights":             {site.WAL, withoutRights},
		"no role":               {site.WAL, withoutRights + "; DROP ROLE $ROLE"},
		"no rights to poll":     {site.Polling, withoutRights},
		"a new table to poll":   {site.Polling, "DROP TABLE outbox; " + migration},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, role, asAdmin := newShopWithRole(t, c.source)
			s.Exec(strings.ReplaceAll(c.fault, "$ROLE", role))
			s.write(1)
			if next := s.askStatus(); next.name() == "run" {
				t.Errorf("status advises %+v, which fails", next)
			}
			s.Do(0, "repair --yes --backfill"+asAdmin)
			s.flowsAgain()
		})
	}
}

func TestRepairNamesItsOwnFlagForAMissingRight(t *testing.T) {
	t.Parallel()
	for _, fault := range []string{"DROP PUBLICATION p", "DROP SCHEMA walferry_state CASCADE"} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			s, _, asAdmin := newShopWithRole(t, site.WAL)
			s.Exec(fault)
			s.write(1)
			s.Do(1, "run", "`walferry repair`")
			s.Do(1, "repair --yes --backfill", "this command with `--admin-dsn")
			said := s.Do(0, "repair --yes --backfill"+asAdmin)
			if strings.Contains(s.Said(), "a gap is accepted") {
				t.Errorf("repair logs the bridge that it runs:\n%s", said)
			}
			s.flowsAgain()
		})
	}
}

func TestAReadOnlyDatabaseCanBeRepaired(t *testing.T) {
	t.Parallel()
	const option = "options=-cdefault_transaction_read_only%3Doff"
	s, _, asAdmin := newShopWithRole(t, site.WAL)
	s.Exec("DROP PUBLICATION p")
	s.write(1)
	s.Exec("ALTER DATABASE " + s.Name + " SET default_transaction_read_only = on")
	s.Do(1, "repair --yes --backfill"+asAdmin, option)
	writable, err := url.Parse(s.DSN)
	s.Check(err)
	writable.RawQuery += "&" + option
	s.Do(0, "repair --yes --backfill --admin-dsn "+writable.String())
	s.Run().AwaitState("streaming")
	s.awaitRows()
}

func TestARepairThatMayNotReadTheRowsYetGivesALimit(t *testing.T) {
	t.Parallel()
	s, _, asAdmin := newShopWithRole(t, site.WAL)
	s.Exec("DROP TABLE outbox; " + migration)
	s.write(2)
	s.Do(0, "repair --dry-run", "an unknown number of rows")
	s.Do(0, "repair --yes --backfill"+asAdmin, "at most 2 rows will be published", "published 2 rows")
	s.flowsAgain()
}
