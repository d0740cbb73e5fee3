package guard

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/replication"
)

// observeFor is how long Observe waits for a slot to move.
const observeFor = 5 * time.Second

// Observe judges an active slot for a command, which cannot watch for long. The age of the checkpoint stands in for earlier samples: a healthy
// holder has written one lately, or writes one as soon as there is new WAL.
func (t Target) Observe(ctx context.Context, conn *pgx.Conn, slot *replication.Slot) Progress {
	first := Sample{Slot: *slot}
	if !first.waits() {
		return Progress{Verdict: Flowing}
	}
	c := t.checkpoint(ctx)
	if c != nil && time.Since(c.Time) < t.Patience {
		return Progress{Verdict: Flowing}
	}
	samples := []Sample{first}
	for began := time.Now(); time.Since(began) < observeFor; {
		select {
		case <-ctx.Done():
		case <-time.After(250 * time.Millisecond):
		}
		now, err := replication.ReadSlot(ctx, conn, t.Slot)
		if err != nil {
			return unknown("the slot cannot be read: " + err.Error()).Progress
		}
		if now.ConfirmedFlush != slot.ConfirmedFlush {
			return Progress{Verdict: Flowing}
		}
		samples = append(samples, Sample{At: time.Now(), Slot: *now})
	}
	const page = 8192
	if c == nil || samples[len(samples)-1].Slot.ServerLSN%page == 0 && slot.ConfirmedLag() < page { // the WAL may end inside of a record
		return unknown("WAL waits, and none was confirmed within " + observeFor.String()).Progress
	}
	if again := t.checkpoint(ctx); again != nil && again.Progress() != c.Progress() {
		return Progress{Verdict: Flowing}
	}
	samples[0].At = c.Time
	return progress(samples, t.Patience)
}
