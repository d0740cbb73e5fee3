package recovery

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/testkit/world"
)

// Whoever accepts a gap loses no row by it: the checkpoint before the gap stays, under a name that is printed, and `walferry
// recover --from` publishes what the table still holds.
func TestRecoverAnAcceptedGap(t *testing.T) {
	for name, test := range map[string]struct {
		sql      string
		init     bool // the slot is gone, so init accepts the gap, not run
		delivery string
	}{
		"run":               {"SELECT pg_replication_slot_advance('SLOT', pg_current_wal_lsn())", false, world.AtLeastOnce},
		"run, exactly once": {"SELECT pg_replication_slot_advance('SLOT', pg_current_wal_lsn())", false, world.ExactlyOnce},
		"init":              {"SELECT pg_drop_replication_slot('SLOT')", true, world.AtLeastOnce},
	} {
		t.Run(name, func(t *testing.T) {
			w := world.New(t, world.Newest(t), nil)
			w.Cfg.Delivery = test.delivery
			before := w.Order("k", "1")
			w.DrainAll()
			w.Postgres().AwaitNoWalsender()
			missing := world.Concat(w.Order("k", "2"), w.Order("k", "3"))
			w.Exec(strings.ReplaceAll(test.sql, "SLOT", w.Prefix))
			said := w.Commands().Accept(test.init)
			late := w.Order("k", "4")
			w.DrainAll()
			w.Postgres().AwaitNoWalsender()
			w.MustPublish("order", world.Concat(before, late))

			p, err := replay.ReadPositions(t.Context(), w.Open())
			if err != nil || len(p.Saved) != 1 {
				t.Fatalf("saved checkpoints: %+v, %v, want the one before the gap", p, err)
			}
			kept := p.Saved[0].Name
			if !strings.Contains(said, kept) || !strings.Contains(said, "`walferry repair`") {
				t.Errorf("it does not name %q and the command that uses it, but says:\n%s", kept, said)
			}
			_, err = w.Commands().Recovering(t.Context(), recovery.Run, nil)
			world.MustSay(t, world.AsError(t, err), bridge.Fatal, "there is nothing to recover", "recover --from")
			r, err := w.Commands().Recovering(t.Context(), recovery.Run, func(o *recovery.Options) { o.From = kept })
			if err != nil {
				t.Fatal(err)
			}
			r.MustSend(t, missing)
			after := w.Order("k", "5")
			w.DrainAll()
			w.MustPublish("order", world.Concat(before, late, missing, after))
		})
	}
}

// A slot cannot decode the WAL of a time without its publication. What is printed leads out of it, and loses no row.
func TestRecoverFromASlotOlderThanItsPublication(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	before := w.Order("k", "1")
	w.DrainAll()
	w.Postgres().AwaitNoWalsender()
	w.Exec("DROP PUBLICATION walferry")
	missing := w.Order("k", "2")
	w.MustStop(bridge.Fatal, "walferry repair")
	_, err := w.Commands().TryInit(false)
	world.MustSay(t, world.AsError(t, err), bridge.Fatal, "drop it", "walferry repair")
	missing = world.Concat(missing, w.Order("k", "3"))
	w.MustStop(bridge.Gap, "walferry repair")
	w.Postgres().DropOwnSlot()
	w.Commands().Recover().MustSend(t, missing)
	late := w.Order("k", "4")
	w.DrainAll()
	w.MustPublish("order", world.Concat(before, missing, late))
}
