package polling

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestASlotNameMayBeginWithADigit(t *testing.T) {
	t.Parallel()
	for _, slot := range []string{"123", "2fa_outbox"} {
		t.Run(slot, func(t *testing.T) {
			w := withEventsOfAKey(site.New(t), "n serial")
			w.configNew("events", "")
			w.edit(`slot: \w+`, "slot: '"+slot+"'")
			w.Do(0, "init --no-backfill")
			p := w.run()
			w.Exec("INSERT INTO events (payload) VALUES ('4')")
			w.expect("4")
			p.Stop()
			w.Do(0, "drop --yes")
			w.AwaitQuery("0", "SELECT count(*)::text FROM pg_replication_slots WHERE slot_name = $1", slot)
		})
	}
}
