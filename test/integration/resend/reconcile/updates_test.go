package reconcile

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/world"
)

// updateUnreported updates the row that was never sent, in a session that has just reported its statistics, and so reports the update late.
// The session then runs each further statement, and stays open.
func updateUnreported(d *world.Desk, further ...string) {
	d.T.Helper()
	conn, err := pgx.Connect(d.T.Context(), d.DSN())
	if err != nil {
		d.T.Fatal(err)
	}
	d.T.Cleanup(func() { _ = conn.Close(d.T.Context()) })
	for _, sql := range append([]string{"SELECT FROM c.outbox", "UPDATE c.outbox SET at = at WHERE id = 1"}, further...) {
		if _, err := conn.Exec(d.T.Context(), sql); err != nil {
			d.T.Fatal(err)
		}
	}
}

// Each case gives a row that was never sent the ID of a streamed transaction, while Postgres' statistics show no update.
func TestAnUpdateThatPostgresHasNotCounted(t *testing.T) {
	for name, c := range map[string]struct {
		server  func(*testing.T) string
		further []string
		says    string
	}{
		"an idle session":                {server: world.Newest},
		"an idle session of Postgres 14": {server: world.Oldest},
		"a long transaction":             {world.Newest, []string{"BEGIN"}, "stays in a transaction"},
		"a reset":                        {world.Newest, []string{"SELECT pg_stat_force_next_flush()", "SELECT pg_stat_reset()"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := world.DeskOf(world.Bare(t, c.server(t), "", nil), "on_poison: halt", "")
			d.LateTenant("1, 'k', 1")
			d.Stop()
			d.Stream() // a checkpoint has stored the parts
			updateUnreported(d, c.further...)
			if said := d.PruneUntil("c", "1"); !strings.Contains(said, c.says) {
				t.Errorf("prune does not say %q: %s", c.says, said)
			}
			d.PruneUntil("c", "", "reconcile --repair")
			d.MustHave("1")
		})
	}
}

func TestAnUpdateByARoleThatIsNotCounted(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, "on_poison: halt", "")
	d.LateTenant("1, 'k', 1")
	d.Exec("CREATE ROLE " + d.Prefix + "; ALTER ROLE " + d.Prefix + " IN DATABASE " + d.Prefix + " SET track_counts = off")
	d.Exec("BEGIN; SET LOCAL track_counts = off; UPDATE c.outbox SET at = at; COMMIT") // as after a login of that role
	d.PruneUntil("c", "1")
}

// Once records have expired, reconcile goes by what is recorded. It must not settle the updated row by that.
func TestReconcileAwaitsUncountedUpdates(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, "on_poison: halt", "")
	d.LateTenant("1, 'k', 1")
	d.Write("a", "2, 'k', 2")
	d.Stream()
	deleteRecords(d.World, d.Prefix+".t", 0, 1)
	updateUnreported(d, "BEGIN")
	d.Do(68, "reconcile --repair", "stays in a transaction")
	d.PruneUntil("c", "1")
}
