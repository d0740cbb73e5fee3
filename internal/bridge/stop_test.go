package bridge

import (
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/state"
)

// A pause and the end of a leg drain a session. If the next one cannot begin, nothing is in doubt.
func TestAStopBetweenSessionsWarnsOnlyOfUndrainedEvents(t *testing.T) {
	for _, drained := range []bool{true, false} {
		bubble(t, func(t *testing.T) {
			r := newCheckpointedRig(t, time.Second)
			put := func(value []byte) {
				if err := state.Put(t.Context(), r.db().Store, state.PauseKey.Of(r.options.CheckpointKey()), value); err != nil {
					t.Fatal(err)
				}
				sleep(10 * time.Second)
			}
			r.start()
			r.commit(outboxRow(0))
			sleep(10 * time.Second)
			if drained {
				put((&state.Pause{Since: time.Now()}).Bytes())
			}
			r.pg.Close()
			put(nil)
			r.finishAfter(0)
			if warned := strings.Contains(r.log.String(), "stopped before draining"); warned == drained {
				t.Errorf("drained %t: got a warning %t\n%s", drained, warned, r.log)
			}
		})
	}
}
