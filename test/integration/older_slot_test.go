package integration

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/ops/recovery"
)

const unreadableSlot = "cannot be read: it has changes from before publication"

// slotFirst returns a world whose slot is there before anything else, as with Patroni's permanent slots.
func slotFirst(t *testing.T, admin string) *world {
	t.Helper()
	w := bareWorld(t, admin, "", nil)
	w.exec("CREATE TABLE other (n int)")
	w.exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", w.prefix)
	return w
}

func TestInitRefusesASlotThatIsOlderThanThePublication(t *testing.T) {
	onOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := slotFirst(t, admin)
		w.exec("INSERT INTO other VALUES (1)")
		var err error
		for range 2 { // the second init finds the publication, as after a migration
			_, err = w.tryInit(false)
			mustSay(t, asError(t, err), bridge.Fatal, unreadableSlot)
		}
		if _, all := w.doctor(0); !strings.Contains(all, "error slot and publication: ") {
			t.Errorf("doctor says %s", all)
		}
		w.exec(asError(t, err).Hint)
		w.init()
		want := w.order("k", "1")
		w.drainAll()
		w.mustPublish("order", want)
	})
}

func TestInitKeepsAnOlderSlotThatCanBeRead(t *testing.T) {
	onOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := slotFirst(t, admin)
		w.init()
		want := w.order("k", "1")
		w.init()
		w.drainAll()
		w.mustPublish("order", want)
	})
}

func TestInitWaitsForAChangeThatIsOlderThanThePublication(t *testing.T) {
	w := slotFirst(t, newest(t))
	open, failed := w.another(), make(chan error, 1)
	w.on(open, "BEGIN", "INSERT INTO other VALUES (1)")
	go func() {
		_, err := w.tryInit(false)
		failed <- err
	}()
	await(t, "init to wait", func() error {
		return w.conn.QueryRow(t.Context(), "SELECT FROM pg_stat_activity WHERE datname = current_database() AND query LIKE '/* walferry:open */%'").Scan()
	})
	w.on(open, "COMMIT")
	mustSay(t, asError(t, <-failed), bridge.Fatal, unreadableSlot)
}

func TestRecoverKeepsNoSlotThatCannotBeRead(t *testing.T) {
	onOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := newWorld(t, admin, nil)
		w.exec("DROP PUBLICATION walferry")
		want := w.order("k", "1")
		_, err := w.tryInit(false)
		mustSay(t, asError(t, err), bridge.Fatal, unreadableSlot, "walferry recover")
		_, err = w.recovering(t.Context(), recovery.Run, nil)
		mustSay(t, asError(t, err), bridge.Fatal, unreadableSlot, "pg_drop_replication_slot")
		w.dropOwnSlot()
		w.recover()
		w.drainAll()
		w.mustPublish("order", want)
	})
}
