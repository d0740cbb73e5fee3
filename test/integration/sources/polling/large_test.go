package polling

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/memory"
	"github.com/walferry/walferry/internal/testkit/site"
)

const hugeBytes = 60_000_000

// insertHuge writes a row of hugeBytes between the events 1 and 3.
func (w *world) insertHuge() {
	w.Exec(insert(1) + strings.Replace(insert(2), "'2'", "to_json(repeat('x', 60000000))", 1) + insert(3))
}

func (w *world) tookLessThanTheRow(p *site.Process) {
	w.T.Helper()
	peak := memory.HighWater(p.PID())
	w.T.Logf("peak memory: %d MB", peak/1e6)
	if peak == 0 || peak > hugeBytes {
		w.T.Errorf("got a peak memory of %d bytes, want less than the row has", peak)
	}
}

func TestHugeRowHaltsInBoundedMemory(t *testing.T) {
	each(t, []way{bySnapshot, byStatus}, func(t *testing.T, way way) {
		w := toFile(site.New(t))
		w.poll = "interval: 20ms, lease: 15s"
		w.setUp("on_poison: dead_letter, " + way.keys).insertHuge()
		p := w.Run()
		p.AwaitState("failed")
		w.tookLessThanTheRow(p)
		w.expect("1")
		w.Do(0, "dlq add "+rowName.FindString(w.Do(0, "dlq show", "the record has 60000")))
		w.expect("1 3")
		w.Do(1, "dlq retry", "its row is larger than")
		w.tookLessThanTheRow(p)
	})
}

func TestHugeRowBecomesAClaimCheckInBoundedMemory(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t))
	w.setUp("on_poison_kind: {too_large: claim_check}").insertHuge()
	p := w.run()
	if got := w.awaitCount(3); got[1].Headers["walferry-claim-check"] != "true" || got[2].Value != "3" {
		t.Errorf("got %.500v, want a claim check, and then event 3", got)
	}
	w.tookLessThanTheRow(p)
}
