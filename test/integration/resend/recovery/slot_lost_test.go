package recovery

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// forgetfulPostgres starts a server that keeps no more than 2 MB of WAL for a slot. Autovacuum would write that much, and cost a slow test its new slot.
func forgetfulPostgres(t *testing.T, version string) *servers.PG {
	t.Helper()
	return world.OwnPostgres(t, version, servers.PostgresOptions{
		InitArgs: []string{"--wal-segsize=1"},
		Settings: map[string]string{"max_slot_wal_keep_size": "2MB", "min_wal_size": "2MB", "max_wal_size": "2MB", "autovacuum": "off"},
	})
}

// A lost slot is the end: no number of attempts brings its WAL back.
func TestSlotIsLost(t *testing.T) {
	world.Parallel(t)
	for _, version := range world.OldestAndNewest(servers.PostgresVersions()) {
		t.Run(version, func(t *testing.T) {
			pg := forgetfulPostgres(t, version)
			says := []string{"is lost", "walferry repair", "max_slot_wal_keep_size"}
			t.Run("while running", func(t *testing.T) {
				w := world.New(t, pg.DSN("postgres"), nil)
				w.Exec("CREATE TABLE filler (id int, filler text)")
				want := w.Order("k", "1")
				r := w.Run("")
				r.AwaitState(monitor.Streaming)
				w.AwaitCaughtUp()
				// An open transaction holds restart_lsn, however quickly the bridge confirms.
				holder, err := pgx.Connect(t.Context(), world.DSNOf(t, w.Admin, w.Prefix))
				if err != nil {
					t.Fatal(err)
				}
				defer holder.Close(t.Context())
				if _, err := holder.Exec(t.Context(), "BEGIN; INSERT INTO filler VALUES (0)"); err != nil {
					t.Fatal(err)
				}
				w.Postgres().LoseSlot()
				r.MustStop(bridge.Lost, says...)
				if s := r.Bridge.Status(); s.Sessions != 1 {
					t.Errorf("%d sessions, want 1", s.Sessions)
				}
				w.MustPublish("order", want)
			})
			t.Run("at the start", func(t *testing.T) {
				w := world.New(t, pg.DSN("postgres"), nil)
				w.Exec("CREATE TABLE filler (id int, filler text)")
				w.Order("k", "1")
				w.Postgres().LoseSlot()
				r := w.MustStop(bridge.Lost, says...)
				if s := r.Bridge.Status(); s.Sessions != 0 {
					t.Errorf("%d sessions, want none", s.Sessions)
				}
				world.MustSay(t, w.Commands().SetupError(), bridge.Lost, says...)

				config := w.ConfigFile(world.FreeAddr(t))
				_, stderr := world.Walferry(t, "run", "--config", config).Exit(66)
				if n := strings.Count(stderr, "is lost"); n != 2 || !strings.Contains(stderr, "walferry repair") {
					t.Errorf("%d lines say that the slot is lost, want one of the log and one at the end, with the hint:\n%s", n, stderr)
				}
				stdout, stderr := world.Walferry(t, "status", "--json", "--config", config).Exit(1)
				var reports []struct {
					Slot struct {
						WALStatus string `json:"wal_status"`
					} `json:"slot"`
				}
				if err := json.Unmarshal([]byte(stdout), &reports); err != nil || len(reports) != 1 || reports[0].Slot.WALStatus != "lost" {
					t.Errorf("status of a lost slot: %v: %s", err, stdout)
				}
				if !strings.Contains(stderr, "the slot is lost") {
					t.Errorf("status says %q", stderr)
				}
			})
		})
	}
}
