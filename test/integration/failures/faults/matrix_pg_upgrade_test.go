//go:build faults

package faults

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// recipe returns the block of code in a page of the docs that begins with these words, for the world's slot and database.
func recipe(w *world.World, page, begins string) string {
	w.T.Helper()
	text, err := os.ReadFile(repo.Path("docs/guides/" + page))
	if err != nil {
		w.T.Fatal(err)
	}
	block := regexp.MustCompile("(?s)```\\w+\n( *" + regexp.QuoteMeta(begins) + ".*?)```").FindSubmatch(text)
	if block == nil {
		w.T.Fatalf("docs/guides/%s has no block that begins with %q", page, begins)
	}
	return strings.NewReplacer("walferry_shop", w.Prefix, "shop", w.Prefix).Replace(string(block[1]))
}

// upgradePostgres follows docs/guides/moving.md with pg_upgrade, which copies slots from Postgres 17 on.
func upgradePostgres(f *faultRun) {
	for name, c := range map[string]struct {
		version, slots string
		backfills      bool
	}{"15": {"15", "0", false}, "17": {"17", "1", false}, "17 with a backfill": {"17", "1", true}} {
		f.Run(name, func(t *testing.T) {
			checksums := []string{"--data-checksums"} // both clusters need the same
			old := world.OwnPostgres(t, c.version, servers.PostgresOptions{Complete: true, InitArgs: checksums})
			w := world.New(t, old.DSN("postgres"), world.RetainsAnHour)
			file := w.ConfigFile(world.FreeAddr(t))
			running := world.Walferry(t, "run", "--config", file)
			running.AwaitStreaming()
			want := w.Orders(50)

			world.Walferry(t, "reconcile", "--config", file).Exit(0)
			w.MustPublish("order", want)
			w.Exec(recipe(w, "moving.md", "SELECT pg_drop_replication_slot("))
			if err := old.Stop("fast"); err != nil {
				t.Fatal(err)
			}
			running.Terminate()
			upgraded, err := old.Upgrade(context.Background(), "18", servers.PostgresOptions{InitArgs: checksums})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = upgraded.Close() })
			w.Admin = upgraded.DSN("postgres")
			w.Cfg.Databases[0].DSN = config.Secret(w.DSN())
			w.Postgres().Reconnect()
			if got := w.Query("SELECT count(*)::text FROM pg_replication_slots"); got != c.slots {
				t.Errorf("pg_upgrade has copied %s slots, want %s", got, c.slots)
			}

			file = w.ConfigFile("")
			world.Walferry(t, "run", "--config", file).Exit(67)
			world.Walferry(t, "init", "--config", file, fmt.Sprint("--backfill=", c.backfills), "--accept-gap").Exit(0)
			want = world.Concat(want, w.Order("k", `"upgraded"`))
			w.DrainAll()
			w.MustPublish("order", want)
			w.Commands().DoctorSays("ok retention slot", "ok checkpoint")
			f.events += len(want)
		})
	}
}
