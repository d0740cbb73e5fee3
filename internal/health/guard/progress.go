package guard

import (
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/walferry/walferry/replication"
)

// slowestDecoding is how many bytes of WAL a walsender that works gets through in a second, at least. No transaction is larger than the WAL
// that its slot keeps, so that limits for how long one can explain silence.
const slowestDecoding = 1 << 20

// stillSince returns the index of the first sample since which WAL has waited and nothing has moved. If no WAL waits, it is the last.
func stillSince(samples []Sample) int {
	first := unstoredSince(samples)
	return first + lastAcknowledgement(samples[first:])
}

// lastAcknowledgement returns the index of the last sample in which more events are acknowledged than in any before, or 0.
// Nothing was stored during the samples.
//
// Only events after one place count: if the broker gets further, it is the store that must move. And a new session repeats these events,
// which is progress only once it has passed the earlier sessions.
func lastAcknowledgement(samples []Sample) (last int) {
	var most Partial
	for i := range samples {
		now := samples[i].Own.Partial
		switch {
		case most.Acknowledged == 0:
			most = now
		case now.After == most.After && now.Acknowledged > most.Acknowledged:
			most = now
			last = i
		}
	}
	return last
}

// unstoredSince is stillSince for what is confirmed or stored.
func unstoredSince(samples []Sample) int {
	i := len(samples) - 1
	last := &samples[i]
	stored := last.Stored
	for ; i > 0; i-- {
		before := &samples[i-1]
		moved := before.place() != last.place() && (!before.locked() || !last.locked()) // other tables say nothing of a locked one
		if !before.waits() || before.rests() || moved {
			break
		}
		if before.Stored != (replication.Progress{}) {
			if stored != (replication.Progress{}) && stored != before.Stored {
				break
			}
			stored = before.Stored
		}
	}
	return i
}

func progress(samples []Sample, patience time.Duration) Judgement {
	last, first := &samples[len(samples)-1], stillSince(samples)
	switch {
	case last.Own.Idle && (last.Slot.WALStatus == "lost" || last.Slot.InvalidationReason != ""):
		return Lost(true)
	case last.rests(), last.Own.Paused && last.At.Sub(samples[first].At) < patience:
		return Judgement{Verdict: Paused}
	case !last.waits():
		return Judgement{Verdict: Flowing}
	}
	waited := last.At.Sub(samples[first].At)
	if waited < patience {
		if last.locked() {
			return Judgement{Verdict: Unknown, Seconds: waited.Seconds(), Reason: last.Rows.Locked}
		}
		unseen := first == 0 || samples[first-1].rests() && samples[first-1].place() == last.place()
		if unseen && (last.Rows != nil || !last.Own.Session || !replication.Reached(last.Own.Delivered, last.Slot.ServerLSN)) {
			return Judgement{Verdict: Unknown, Seconds: waited.Seconds(), Reason: "something waits, and nothing has been seen to move yet"}
		}
		return Judgement{Verdict: Flowing, Seconds: waited.Seconds()}
	}
	if last.Rows != nil {
		return rowsStalled(last, waited)
	}
	recent := samples[slices.IndexFunc(samples, func(s Sample) bool { return last.At.Sub(s.At) < patience }):]
	p := blame(recent)
	large := waited.Seconds() < float64(samples[first].Slot.RestartLag())/slowestDecoding
	if large && mayDecode(p.Side, recent) {
		p = Judgement{
			Verdict: Decoding, Reason: fmt.Sprintf("the walsender, pid %s, seems to work on a large transaction", last.Slot.ActivePID),
			Cure: "wait. If it stops working, that is reported as a stall",
		}
	}
	p.Seconds, p.Cause = waited.Seconds(), p.Reason
	p.Reason = fmt.Sprintf("%s of WAL wait, and nothing was confirmed for %s: %s", size(last.Slot.ConfirmedLag()), waited.Round(time.Second), p.Reason)
	return p
}

// mayDecode reports whether the recent samples look like a large transaction.
func mayDecode(side Side, recent []Sample) bool {
	decodes := slices.ContainsFunc(recent, func(s Sample) bool { return s.Works })
	return side == Walsender && decodes || side == Other && (decodes || recent[len(recent)-1].Blind)
}

// Reasons and cures that several verdicts share.
const (
	Unacknowledged = "the broker does not acknowledge"
	RepairBroker   = "repair the broker, or the network to it; walferry then continues by itself"
	readLog        = "correct the cause of the last error in the log; walferry then continues by itself"
)

// blame names who stalls.
func blame(recent []Sample) Judgement {
	last := &recent[len(recent)-1]
	pid := last.Slot.ActivePID
	stalled := func(side Side, reason, cure string) Judgement {
		return Judgement{Verdict: Stalled, Side: side, Reason: reason, Cure: cure}
	}
	// Sessions come and go while a broker or a store is away, so what counts is the last that was seen.
	var waits Side
	for _, s := range recent {
		if s.Own.Session {
			waits = s.Own.Waits
		}
	}
	kept := last.Slot.Active && !slices.ContainsFunc(recent, func(s Sample) bool { return s.Slot.ActivePID != pid })
	foreign := kept && !last.ours() // instances whose sessions all fail take turns
	switch {
	case last.Own.Halted:
		return stalled(Bridge, "the bridge has halted", "")
	case waits == Broker && !foreign:
		return stalled(Broker, Unacknowledged, RepairBroker)
	case waits == Store && !foreign:
		return stalled(Store, "the store does not take the checkpoint", "repair the server that keeps the checkpoints; walferry then continues by itself")
	case !kept:
		return stalled(Bridge, "no session has kept the slot for that long", readLog)
	case last.Own.Reader != "":
		return stalled(Postgres, "a process of the catch-up, pid "+last.Own.Reader+", does not answer", terminate(last.Own.Reader))
	case last.Slot.WaitsForStandby:
		return stalled(Standby, "Postgres sends nothing until the standbys of synchronized_standby_slots have the WAL", "start the standby, or take its slot out of that setting")
	case foreign:
		return stalled(Other, "another process holds the slot and does not move it ("+last.Slot.Holder+")",
			"it may wait for the broker: `walferry status` asks both. If that finds no cause, see WalferryStalled in docs/runbooks.md")
	case !last.Own.Session:
		return stalled(OldWalsender, "the walsender of a session that has ended, pid "+pid+", hangs and still holds the slot", terminate(pid))
	}
	return stalled(Walsender, "the walsender, pid "+pid+", sends nothing", terminate(pid))
}

func terminate(pid string) string {
	return fmt.Sprintf("`SELECT pg_terminate_backend(%s)`; if the process is stopped, also `kill -CONT %[1]s` on the host of Postgres. No event is lost", pid)
}

func size(bytes int64) string { return humanize.IBytes(uint64(max(0, bytes))) }
