package flow

import (
	"slices"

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

// withinPatience judges a wait that is too short for a stall. It has begun with the sample at the index first.
func withinPatience(samples []Sample, first int) *Judgement {
	last := &samples[len(samples)-1]
	if last.locked() {
		return unknown(last.Rows.Locked)
	}
	afterPause := first > 0 && samples[first-1].rests() && samples[first-1].place() == last.place()
	seenToMove := first > 0 && !afterPause
	allDelivered := last.Rows == nil && last.Own.Session && replication.Reached(last.Own.Delivered, last.Slot.ServerLSN)
	if seenToMove || allDelivered {
		return flowing()
	}
	return unknown("something waits, and nothing has been seen to move yet")
}

// mayDecode reports whether the recent samples look like a large transaction.
func mayDecode(side Side, recent []Sample) bool {
	decodes := slices.ContainsFunc(recent, func(s Sample) bool { return s.Works })
	return side == Walsender && decodes || side == Other && (decodes || recent[len(recent)-1].Blind)
}

// Reasons that several verdicts share.
const (
	unacknowledged = "the broker does not acknowledge"
	hasHalted      = "the bridge has halted"
)

// blame names who stalls.
func blame(recent []Sample) *Judgement {
	last := &recent[len(recent)-1]
	pid := last.Slot.ActivePID
	// Sessions come and go while a broker or a store is away, so what counts is the last that was seen.
	var waits Side
	for _, s := range recent {
		if s.Own.Session {
			waits = s.Own.Waits
		}
	}
	kept := last.Slot.Active && !slices.ContainsFunc(recent, func(s Sample) bool { return s.Slot.ActivePID != pid })
	foreign := kept && !last.ours() // instances whose sessions all fail take turns
	commitWaits := slices.ContainsFunc(recent, func(s Sample) bool { return s.CommitWaits })
	switch {
	case last.Own.Halted:
		return stalled(Bridge, hasHalted, action(readLog))
	case last.Own.Waits == Standby:
		return stalled(Standby, last.Own.Why, action(startStandby))
	case last.Own.Waits == Postgres:
		return stalled(Postgres, last.Own.Why, action(correctPostgres))
	case waits == Broker && !foreign:
		return stalled(Broker, unacknowledged, action(repairBroker))
	case commitWaits && !foreign:
		return stalled(Standby, "the checkpoint waits for a standby server of synchronous_standby_names", action(startStandby))
	case waits == Store && !foreign:
		return stalled(Store, "the store does not take the checkpoint", action("repair the server that keeps the checkpoints; "+continues))
	case !kept:
		return stalled(Bridge, "no session has kept the slot for that long", action(readLog))
	case last.Own.Reader != "":
		return stalled(Postgres, "a process of the catch-up, pid "+last.Own.Reader+", does not answer", terminate(last.Own.Reader))
	case last.Slot.WaitsForStandby:
		return stalled(Standby, "Postgres sends nothing until the standbys of synchronized_standby_slots have the WAL", action(startStandby))
	case foreign:
		return stalled(Other, "another process holds the slot and does not move it ("+last.Slot.Holder+")",
			action("it may wait for the broker: `walferry status` asks both. If that finds no cause, see WalferryStalled in docs/runbooks.md"))
	case !last.Own.Session:
		return stalled(OldWalsender, "the walsender of a session that has ended, pid "+pid+", hangs and still holds the slot", terminate(pid))
	}
	return stalled(Walsender, "the walsender, pid "+pid+", sends nothing", terminate(pid))
}

func size(bytes int64) string { return humanize.IBytes(uint64(max(0, bytes))) }
