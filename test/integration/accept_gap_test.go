package integration

import (
	"fmt"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/ops/recovery"
	"github.com/walferry/walferry/internal/ops/replay"
	"github.com/walferry/walferry/internal/ops/setup"
)

// Whoever accepts a gap loses no row by it: the checkpoint before the gap stays, under a name that is printed, and `walferry
// recover --from` publishes what the table still holds.
func TestRecoverAnAcceptedGap(t *testing.T) {
	for name, test := range map[string]struct {
		sql      string
		init     bool // the slot is gone, so init accepts the gap, not run
		delivery string
	}{
		"run":               {"SELECT pg_replication_slot_advance('SLOT', pg_current_wal_lsn())", false, atLeastOnce},
		"run, exactly once": {"SELECT pg_replication_slot_advance('SLOT', pg_current_wal_lsn())", false, exactlyOnce},
		"init":              {"SELECT pg_drop_replication_slot('SLOT')", true, atLeastOnce},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, newest(t), nil)
			w.cfg.Delivery = test.delivery
			before := w.order("k", "1")
			w.drainAll()
			w.awaitNoWalsender()
			missing := concat(w.order("k", "2"), w.order("k", "3"))
			w.exec(strings.ReplaceAll(test.sql, "SLOT", w.prefix))
			said := w.accept(test.init)
			late := w.order("k", "4")
			w.drainAll()
			w.awaitNoWalsender()
			w.mustPublish("order", concat(before, late))

			p, err := replay.ReadPositions(t.Context(), w.wiring())
			if err != nil || len(p.Saved) != 1 {
				t.Fatalf("saved checkpoints: %+v, %v, want the one before the gap", p, err)
			}
			kept := p.Saved[0].Name
			if !strings.Contains(said, kept) || !strings.Contains(said, "recover --from") {
				t.Errorf("it does not name %q and the command that uses it, but says:\n%s", kept, said)
			}
			_, err = w.recovering(t.Context(), recovery.Run, nil)
			mustSay(t, asError(t, err), bridge.Fatal, "there is nothing to recover", "recover --from")
			r, err := w.recovering(t.Context(), recovery.Run, func(o *recovery.Options) { o.From = kept })
			if err != nil {
				t.Fatal(err)
			}
			r.mustSend(t, missing)
			after := w.order("k", "5")
			w.drainAll()
			w.mustPublish("order", concat(before, late, missing, after))
		})
	}
}

// accept goes on behind a gap as `walferry run` or `walferry init` does, and returns what that says.
func (w *world) accept(init bool) string {
	w.t.Helper()
	if init {
		var said strings.Builder
		o := w.wiring()
		o.AcceptGap = true
		if err := setup.Run(w.t.Context(), o, func(line string) { said.WriteString(line + "\n") }); err != nil {
			w.t.Fatal(err)
		}
		return said.String()
	}
	o := w.options(w.walEnd(), zerolog.InfoLevel)
	o.AcceptGap = true
	r := w.start(o)
	if err := r.wait(); err != nil {
		w.t.Fatal(err)
	}
	w.awaitNoWalsender()
	return fmt.Sprint(r.log)
}

// A slot cannot decode the WAL of a time without its publication. What is printed leads out of it, and loses no row.
func TestRecoverFromASlotOlderThanItsPublication(t *testing.T) {
	w := newWorld(t, newest(t), nil)
	before := w.order("k", "1")
	w.drainAll()
	w.awaitNoWalsender()
	w.exec("DROP PUBLICATION walferry")
	missing := w.order("k", "2")
	w.mustStop(bridge.Fatal, "walferry init")
	_, err := w.tryInit(false)
	mustSay(t, asError(t, err), bridge.Fatal, "drop it", "walferry recover")
	missing = concat(missing, w.order("k", "3"))
	w.mustStop(bridge.Gap, "walferry recover")
	w.dropOwnSlot()
	w.recover().mustSend(t, missing)
	late := w.order("k", "4")
	w.drainAll()
	w.mustPublish("order", concat(before, missing, late))
}
