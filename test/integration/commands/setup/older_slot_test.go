package setup

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/testkit/world"
)

const unreadableSlot = "cannot be read: it has changes from before publication"

// slotFirst returns a world whose slot is there before anything else, as with Patroni's permanent slots.
func slotFirst(t *testing.T, admin string) *world.World {
	t.Helper()
	w := world.Bare(t, admin, "", nil)
	w.Exec("CREATE TABLE other (n int)")
	w.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", w.Prefix)
	return w
}

func TestInitRefusesASlotThatIsOlderThanThePublication(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := slotFirst(t, admin)
		w.Exec("INSERT INTO other VALUES (1)")
		var err error
		for range 2 { // the second init finds the publication, as after a migration
			_, err = w.Commands().TryInit(false)
			world.MustSay(t, world.AsError(t, err), bridge.Fatal, unreadableSlot)
		}
		if _, all := w.Commands().Doctor(0); !strings.Contains(all, "error slot and publication: ") {
			t.Errorf("doctor says %s", all)
		}
		w.Exec(world.AsError(t, err).Hint)
		w.Commands().Init()
		want := w.Order("k", "1")
		w.DrainAll()
		w.MustPublish("order", want)
	})
}

func TestInitKeepsAnOlderSlotThatCanBeRead(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := slotFirst(t, admin)
		w.Commands().Init()
		want := w.Order("k", "1")
		w.Commands().Init()
		w.DrainAll()
		w.MustPublish("order", want)
	})
}

func TestInitWaitsForAChangeThatIsOlderThanThePublication(t *testing.T) {
	world.Parallel(t)
	w := slotFirst(t, world.Newest(t))
	open, failed := w.Postgres().Another(), make(chan error, 1)
	w.Postgres().On(open, "BEGIN", "INSERT INTO other VALUES (1)")
	go func() {
		_, err := w.Commands().TryInit(false)
		failed <- err
	}()
	world.Await(t, "init to wait", func() error {
		return w.Conn.QueryRow(t.Context(), "SELECT FROM pg_stat_activity WHERE datname = current_database() AND query LIKE '/* walferry:open */%'").Scan()
	})
	w.Postgres().On(open, "COMMIT")
	world.MustSay(t, world.AsError(t, <-failed), bridge.Fatal, unreadableSlot)
}

func TestRecoverKeepsNoSlotThatCannotBeRead(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.New(t, admin, nil)
		w.Exec("DROP PUBLICATION walferry")
		want := w.Order("k", "1")
		_, err := w.Commands().TryInit(false)
		world.MustSay(t, world.AsError(t, err), bridge.Fatal, unreadableSlot, "walferry repair")
		_, err = w.Commands().Recovering(t.Context(), recovery.Run, nil)
		world.MustSay(t, world.AsError(t, err), bridge.Fatal, unreadableSlot, "pg_drop_replication_slot")
		w.Postgres().DropOwnSlot()
		w.Commands().Recover()
		w.DrainAll()
		w.MustPublish("order", want)
	})
}
