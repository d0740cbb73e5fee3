package bridge

import (
	"encoding/json"
	"slices"
	"testing"
	"time"
)

// A former holder of the slot that catches up by SQL can write checkpoints until its successor has fenced it.
func TestACheckpointFromAfterTheStartOfTheSessionIsNoRestore(t *testing.T) {
	for name, c := range map[string]struct {
		age      time.Duration
		restored bool
	}{"written meanwhile": {0, false}, "written before": {time.Minute, true}} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				r := newCheckpointedRig(t, time.Second)
				r.start()
				r.commit(outboxRow(0))
				r.finishAfter(5 * time.Second)
				r.again()
				thaw := startFrozen(r)
				sleep(6 * time.Second) // it has given up reading the checkpoint first, has the slot, and waits for Kafka
				overtake(r, c.age)
				close(thaw)
				if c.restored {
					r.mustEnd(Gap, "restored from an older copy")
					return
				}
				r.commit(outboxRow(2))
				r.finishAfter(10 * time.Second)
				if got := r.delivered(); !slices.Equal(got, slices.Concat(ids(0, 0), ids(2, 2))) {
					t.Errorf("delivered %v", got)
				}
			})
		})
	}
}

// overtake commits a row, and stores a checkpoint that covers it.
func overtake(r *rig, age time.Duration) {
	c, last := r.checkpoint(), r.commit(outboxRow(1))
	c.Pos, c.Time = last.EndLSN, time.Now().Add(-age)
	c.Last.LSN, c.Last.Time = last.CommitLSN, time.Now()
	value, _ := json.Marshal(c)
	storeCheckpoint(r, value)
}
