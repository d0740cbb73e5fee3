package ops

import (
	"context"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/replication"
)

// waitEvery is how often Wait.Confirmed polls the slot.
const waitEvery = 250 * time.Millisecond

// Wait says how a command waits for the running bridge.
type Wait struct {
	Command        string // the subcommand that waits, for messages
	Slot, Database string
	Timeout        time.Duration
	Say            func(string)            // if not nil, it is told when nobody reads the slot
	Progress       func(done, total int64) // if not nil, it gets KiB of confirmed WAL
}

// Confirmed waits until the slot has confirmed lsn, so that every event before it is published. It fails after Timeout.
func (w Wait) Confirmed(ctx context.Context, conn *pgx.Conn, lsn event.LSN) error {
	first, over := event.LSN(0), time.After(w.Timeout)
	for {
		slot, err := replication.ReadSlot(ctx, conn, w.Slot)
		if err == nil {
			err = slot.Check(w.Database)
		}
		if err != nil || replication.Reached(slot.ConfirmedFlush, lsn) {
			return err
		}
		if first == 0 {
			first = slot.ConfirmedFlush
			if !slot.Active && w.Say != nil {
				w.Say(fmt.Sprintf("nobody reads slot %q: start `walferry run`. %s waits for it up to %s. If it is running, `walferry status` says why it has halted",
					slot.Name, w.Command, w.Timeout))
			}
		}
		if w.Progress != nil {
			w.Progress(int64(slot.ConfirmedFlush-first)>>10, int64(lsn-first)>>10)
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-over:
			return w.timedOut(slot, lsn)
		case <-time.After(waitEvery):
		}
	}
}

// timedOut returns the error for a slot that has not confirmed lsn within Timeout.
func (w Wait) timedOut(slot *replication.Slot, lsn event.LSN) error {
	next, who := "if `walferry status` says that it lags, wait until it has caught up, or raise --timeout", "a bridge reads it"
	if !slot.Active {
		next, who = "start `walferry run`, then run `walferry "+w.Command+"` again. If it is running, `walferry status` says why it has halted", "nobody reads it"
	}
	return hint.Errorf(next, "slot %q has not confirmed %s within %s, so Kafka may not have all rows yet: it is at %s, %s before that, and %s",
		slot.Name, lsn, w.Timeout, slot.ConfirmedFlush, humanize.IBytes(uint64(lsn-slot.ConfirmedFlush)), who)
}
