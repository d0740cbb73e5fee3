package halt

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// A decision holds until the bridge has passed its event, even if its range ends before that, or if this host's clock is behind Postgres'.
func TestADecisionHoldsForItsEvent(t *testing.T) {
	const key = "shop/walferry"
	at := event.Position{SystemID: "7000", Timeline: 1, CommitLSN: 0x2000}
	now := time.Now()
	for name, scope := range map[string]Scope{"range": {Until: 0x1000}, "clock": {SameReason: true}} {
		value, err := json.Marshal(&PoisonNote{Position: at.String(), Time: now, Scope: scope})
		if err != nil {
			t.Fatal(err)
		}
		before := replication.Transaction{Commit: 0x1800, Time: now.Add(time.Minute).UnixMicro()}
		for flushed, want := range map[event.LSN]int{0x1900: 1, 0x2100: 0} {
			progress := replication.Progress{Flushed: flushed, Last: before}
			if want == 0 {
				progress.Last.Commit = at.CommitLSN
			}
			if p, _ := Parse(map[string][]byte{state.Decisions.Key(at.String()).Of(key): value}, key, at.SystemID, progress); len(p.Decided) != want {
				t.Errorf("%s: %d decisions at %s, want %d", name, len(p.Decided), flushed, want)
			}
		}
	}
}
