package replication

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/lib/pgoutput"
)

// Feedback confirms LSNs to Postgres, and is the only writer to the replication socket. It never waits for Stream.Receive or Kafka, so a stalled
// broker cannot make the connection exceed wal_sender_timeout.
type Feedback struct {
	Stream *Stream
	// Confirmable returns the LSN that may be confirmed. It never decreases.
	Confirmable func() event.LSN
	// Tick is called at each tick with the last LSN that was confirmed to Postgres.
	Tick func(confirmed event.LSN)
	// NextTick, if not nil, returns the channel of the next tick. By default there is one every 100 ms.
	NextTick func() <-chan time.Time

	silent atomic.Bool
}

// Silent reports whether the server has sent nothing for longer than wal_sender_timeout, as happens while its walsender is busy decoding.
func (f *Feedback) Silent() bool { return f.silent.Load() }

const (
	// feedbackInterval is how often Feedback checks whether a status update is due. It also throttles replies to keepalives: during shutdown, the
	// server requests a new reply as soon as it gets one (walsender.c, WalSndDone).
	feedbackInterval = 100 * time.Millisecond
	heartbeatMax     = 10 * time.Second
	silenceDefault   = time.Minute
)

// ErrSilent means that the server no longer responds, although the connection still appears to be open.
var ErrSilent = errors.New("the server is silent")

// Run sends standby status updates until ctx is done. It sends one when Confirmable advances, when the server requests one, and as a heartbeat
// at least three times per wal_sender_timeout. If Receive gets nothing for wal_sender_timeout although the heartbeats request a reply, Run fails
// with ErrSilent, unless the walsender is busy. Before Postgres 16, a walsender does not reply while it decodes a transaction without events,
// such as a REFRESH MATERIALIZED VIEW.
func (f *Feedback) Run(ctx context.Context) error {
	silence := cmp.Or(f.Stream.Server.SenderTimeout, silenceDefault)
	heartbeat := min(silence/3, heartbeatMax)
	// Once ctx is done, time out a blocked write, so that a server that does not read cannot delay the stop.
	defer context.AfterFunc(ctx, func() { f.Stream.setWriteDeadline(time.Now().Add(time.Second)) })()
	tick := time.NewTicker(feedbackInterval)
	defer tick.Stop()

	sent, now := f.Stream.Confirmed, time.Now()
	lastSent, lastHeard, heard := now, now, f.Stream.frames.reads.Load()
	for {
		next := tick.C
		if f.NextTick != nil {
			next = f.NextTick()
		}
		select {
		case <-ctx.Done():
		case now = <-next:
		}
		if ctx.Err() != nil {
			return nil
		}
		n, waiting := f.Stream.frames.reads.Load(), f.Stream.frames.waiting.Load()
		if f.Stream.paced != nil {
			f.Stream.paced.reading(n != heard || waiting)
		}
		if n != heard || !waiting {
			heard, lastHeard = n, now
		}
		quiet := now.Sub(lastHeard)
		f.silent.Store(quiet > silence)
		due := heartbeat
		if quiet > silence {
			if slot := f.Stream.slot.Load(); slot == nil || !slot.Busy || now.Sub(slot.at) > silence {
				return fmt.Errorf("slot %q: nothing received for %s: %w", f.Stream.cfg.Slot, quiet.Round(time.Second), ErrSilent)
			}
			due = silence * 2 / 3 // send less often: a busy walsender reads nothing, and its receive buffer holds about 1,500 status updates
		}
		lsn := f.Confirmable()
		if asked := f.Stream.asked.Swap(false); asked || lsn != sent || now.Sub(lastSent) >= due {
			if err := f.Stream.send(lsn, quiet >= heartbeat, silence); err != nil {
				return err
			}
			sent, lastSent = lsn, now
		}
		f.Tick(sent)
	}
}

// Final sends the last status update, after Run has returned.
func (f *Feedback) Final() error { return f.Stream.send(f.Confirmable(), true, time.Second) }

// confirmation encodes two standby status updates as CopyData. The first confirms lsn, as write, flush and apply position. All three are equal,
// because a library that replaces a zero flush position with the write position could otherwise confirm too much. The second has no flush position,
// so it confirms nothing and stops Postgres from treating us as a synchronous standby (syncrep.c). Otherwise, with synchronous_standby_names = '*',
// every COMMIT in the cluster would wait for Kafka, even with a real standby.
func confirmation(lsn event.LSN, now time.Time, reply bool) []byte {
	b := make([]byte, 0, 2*39)
	b = appendUpdate(b, lsn, lsn, now, reply)
	return appendUpdate(b, lsn, 0, now, false)
}

func appendUpdate(b []byte, lsn, flush event.LSN, now time.Time, reply bool) []byte {
	b = append(b, 'd', 0, 0, 0, 38, pglogrepl.StandbyStatusUpdateByteID)
	for _, position := range [...]event.LSN{lsn, flush, lsn} { // write, flush, apply
		b = binary.BigEndian.AppendUint64(b, uint64(position))
	}
	b = binary.BigEndian.AppendUint64(b, uint64(now.UnixMicro()-pgoutput.Epoch))
	if reply {
		return append(b, 1)
	}
	return append(b, 0)
}
