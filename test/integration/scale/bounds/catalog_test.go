package bounds

import (
	"crypto/rand"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// A transaction that is open where the retention slot stands needs the catalog as it was then. The minor versions from before May 2025 lose it in
// pg_replication_slot_advance: name one in WALFERRY_TEST_POSTGRES to test that.
func TestReplayAfterTheCatalogIsVacuumed(t *testing.T) {
	t.Parallel()
	s := newShop(siteFromEnv(t)).configure(fromWAL+", retain: {max_bytes: 16MiB}", "")
	s.Do(0, "init")
	older, writer := s.Connect(), s.Connect()
	_, err := older.Exec(t.Context(), "BEGIN; SELECT pg_current_xact_id()")
	s.Check(err)
	_, err = writer.Exec(t.Context(), `BEGIN; INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'placed', '"open"')`)
	s.Check(err)
	_, err = older.Exec(t.Context(), "GRANT SELECT ON outbox TO PUBLIC; COMMIT")
	s.Check(err)
	s.Exec("CHECKPOINT")
	s.Exec("CHECKPOINT") // each of the two calls of an advance needs a restart point
	inside := s.Query("SELECT pg_current_wal_insert_lsn()")
	s.Exec("SELECT pg_logical_emit_message(true, 'filler', repeat('x', 17 << 20))")
	from, xid := s.Query("SELECT pg_current_wal_lsn()"), s.Query("SELECT pg_current_xact_id()")
	_, err = writer.Exec(t.Context(), "COMMIT")
	s.Check(err)
	bridge := s.Run()
	s.await("open")
	site.Await(t, "the slot of the events to let go of the catalog", func() error {
		s.write("later")
		s.Exec("CHECKPOINT")
		if s.slot("", "(catalog_xmin::text::bigint >= "+xid+")::text") != "true" {
			return fmt.Errorf("its catalog_xmin is %s, want %s", s.slot("", "catalog_xmin"), xid)
		}
		return nil
	})
	bridge.Stop()
	bridge = s.Run() // each session advances the retention slot as it begins
	s.AwaitQuery("true", "SELECT (confirmed_flush_lsn > $2 AND NOT active)::text FROM pg_replication_slots WHERE slot_name = $1", "walferry_"+s.name+"_retain", inside)
	s.Exec("REVOKE SELECT ON outbox FROM PUBLIC") // or else VACUUM freezes the newer row of the catalog, which then stands in for the removed one
	s.Exec("VACUUM pg_class")
	s.Do(0, "replay --to stdout --from-lsn "+from, "open")
	bridge.Stop()
	s.Do(0, "drop --yes")
}

// siteFromEnv returns a Site on the first server of WALFERRY_TEST_POSTGRES, or else on one of its own.
func siteFromEnv(t *testing.T) *site.Site {
	running := servers.PostgresFromEnv()
	if len(running) == 0 {
		return site.On(t, site.Postgres(t, servers.PostgresOptions{}))
	}
	s := &site.Site{T: t, Name: "t" + strings.ToLower(rand.Text()[:10]), DSN: running[0], Dir: t.TempDir()}
	s.Exec("CREATE DATABASE " + s.Name)
	dsn, err := url.Parse(s.DSN)
	s.Check(err)
	dsn.Path = s.Name
	s.DSN, s.Path = dsn.String(), filepath.Join(s.Dir, "walferry.yaml")
	return s
}
