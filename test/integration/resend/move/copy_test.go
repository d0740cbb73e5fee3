package move

import (
	"fmt"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// move copies the database to a new cluster, and continues there.
func (s *shop) move() {
	s.T.Helper()
	s.moveTo(s.newCluster())
}

func (s *shop) moveTo(pg *servers.PG) {
	s.T.Helper()
	s.copyTo(pg)
	s.switchTo(pg)
}

func (s *shop) newCluster() *servers.PG {
	s.T.Helper()
	return site.Postgres(s.T, servers.PostgresOptions{})
}

// copyTo copies the database to another cluster, where each table gets another OID. Nobody may write meanwhile.
func (s *shop) copyTo(pg *servers.PG) {
	s.T.Helper()
	target := s.createDatabase(pg)
	target.Exec("CREATE TABLE shift (n text); DROP TABLE shift")
	s.Check(servers.CopyDatabase(s.T.Context(), s.DSN, target.DSN))
}

// on returns a Site for statements in the shop's database on another server.
func (s *shop) on(pg *servers.PG) *site.Site {
	return &site.Site{T: s.T, Name: s.Name, DSN: pg.DSN(s.Name)}
}

// createDatabase creates an empty database with the shop's name on another server.
func (s *shop) createDatabase(pg *servers.PG) *site.Site {
	s.T.Helper()
	admin := &site.Site{T: s.T, DSN: pg.DSN("postgres")}
	admin.Exec("CREATE DATABASE " + s.Name)
	return s.on(pg)
}

// switchTo points the test and the configuration to another server. The former one keeps running.
func (s *shop) switchTo(pg *servers.PG) {
	s.T.Helper()
	s.pg = pg
	s.DSN = pg.DSN(s.Name)
	s.configure()
}

// burn uses up transaction IDs of a server. Burn those of s.pg before start for lower IDs after a move, or those of a newCluster before
// moveTo for higher ones.
func (s *shop) burn(pg *servers.PG, transactions int) {
	s.T.Helper()
	admin := &site.Site{T: s.T, DSN: pg.DSN("postgres")}
	admin.Exec(fmt.Sprintf("DO $$ BEGIN FOR i IN 1..%d LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$", transactions))
}
