package bounds

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// Only the superuser can read the setting.
func TestAServerThatForbidsThePlugin(t *testing.T) {
	t.Parallel()
	for _, attribute := range []string{"SUPERUSER", "REPLICATION"} {
		t.Run(attribute, func(t *testing.T) {
			const advice = "add pgoutput to"
			admin := site.New(t)
			s := newShop(site.New(t))
			allow := func(plugins string) {
				admin.Exec("ALTER DATABASE " + s.Name + " SET output_plugin_libraries = " + plugins)
			}
			s.Exec("CREATE ROLE " + s.Name + " LOGIN " + attribute + "; ALTER DATABASE " + s.Name + " OWNER TO " + s.Name)
			s.DSN = s.DSNOf(s.Name)
			s.configure(fromWAL, "")

			allow("wal2json")
			s.Do(1, "init", advice)
			allow("wal2json, pgoutput")
			s.Do(0, "init")
			bridge := s.Run()
			bridge.AwaitState("streaming")
			s.Do(0, "doctor")

			allow("wal2json")
			s.Do(1, "doctor", advice)
			bridge.Stop()
			s.Do(1, "run", advice)
			if strings.Contains(s.Said(), " REPLICATION") {
				t.Errorf("a command asks for a right that the role has:\n%s", s.Said())
			}
		})
	}
}

// No newer server exists, so a function in this database's catalog reports its version.
func TestDoctorWarnsOfAnUntestedVersion(t *testing.T) {
	onEachSource(t, func(t *testing.T, source string) {
		const warning = "is not tested with Postgres"
		s := newShop(site.New(t)).configure(source, "")
		s.Do(0, "init")
		if said := s.Do(0, "doctor"); strings.Contains(said, warning) {
			t.Errorf("doctor warns of the newest test server:\n%s", said)
		}
		s.Exec(`ALTER FUNCTION pg_catalog.current_setting(text) RENAME TO real_setting;
			CREATE FUNCTION pg_catalog.current_setting(text) RETURNS text LANGUAGE sql AS $$ SELECT CASE $1
				WHEN 'server_version_num' THEN (` + servers.NewestPostgres + ` + 1) || '0000' ELSE real_setting($1) END $$`)
		s.Do(1, "doctor", warning)
	})
}
