// Package flow says whether the events of a database move, and what to do if they do not. [Judge] alone decides that, as a pure function of
// [Facts]. Sources, instances and commands collect them.
//
// A [Watcher] collects facts about a replication slot from outside of any session: whether its WAL is confirmed, how much room is left before
// Postgres gives it up, and which transaction holds it back. If tables are polled, their waiting rows take the place of WAL.
//
// Traps:
//   - A walsender that hangs keeps its slot active, and shows the wait event that it had last. Only movement is evidence.
//   - One that decodes a large transaction may send nothing, and move neither its LSN nor its statistics. But its wait event changes.
//   - confirmed_flush_lsn stands still inside of a large transaction, while the checkpoint moves. Before its first event, nothing moves.
//   - The checkpoint moves by hundreds of events, which a slow broker acknowledges in minutes. So Own.Partial counts too.
//   - WAL without events may stay unconfirmed for 30 s: see checkpoint.Keeper. And flushed WAL may end inside of a record for 15 s.
//   - With * in synchronous_standby_names, confirmed_flush_lsn moves rarely, and an open transaction holds it back. So use Slot.Position, after Slot.Accept.
//   - Every role sees pid, application and transaction ID of each session, but the start of its transaction only with pg_read_all_stats.
//
// test/integration/commands/oncall has its drills.
package flow

import (
	"time"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/replication"
)

// Report is all that the guard says about a slot.
type Report struct {
	Progress     Judgement
	Room         *Room        // nil without a limit
	HeldBackBy   *Transaction // nil if no transaction holds the slot back
	WALStatus    string       // "" if the slot cannot be read
	RestartLag   int64
	ConfirmedLag int64
	ServerLSN    event.LSN // the end of WAL
	Lag          Lag
	Retained     int64 // bytes that the retention slot keeps; 0 while a session watches that

	Blind bool // Postgres could not be read, so there is no sample
}

// Own is what an instance knows of itself.
type Own struct {
	Walsender string // pid of the walsender of its last session
	Session   bool   // that session still runs
	Waits     Side   // Broker, Store, Standby or Postgres, if that session waits for one of them
	Why       string // if it waits for Standby or Postgres
	Reader    string // pid of the process of a catch-up that the session waits for, instead of its walsender
	// Delivered is the LSN up to which the broker has the events. It may not be confirmed yet.
	Delivered event.LSN
	// Stored is the progress of the last checkpoint of that session, or without checkpoints that of the broker.
	Stored         replication.Progress
	Partial        Partial
	Halted, Paused bool
	Standby        bool // it waits for the lease of polling
	// Idle is true if no session is there to tell of a lost slot, and none has told.
	Idle bool
}

// Partial is what the broker has acknowledged of the oldest transaction, and what is too little for a checkpoint. It is zero while the
// broker keeps refusing an event.
type Partial struct {
	After        replication.Progress // all events before it are acknowledged
	Acknowledged int64                // events after it
}

// Sample is one look at a slot.
type Sample struct {
	At   time.Time
	Slot replication.Slot
	Rows *Rows // instead of Slot, if the tables are polled
	Own  Own
	// Stored is the progress of the slot's holder, as Own.Stored. It is zero if it was not asked for.
	Stored replication.Progress
	// Blind is true if Stored was asked for in vain.
	Blind bool
	// Works is true if the walsender was busy, and a closer look has not shown that it hangs. That look is taken only when patience runs out.
	Works bool
	// CommitWaits is true if a COMMIT had waited for a synchronous standby for seconds. That is asked only while the store does not answer.
	CommitWaits bool
	// Oldest is the oldest open transaction of the server. It is nil if there is none, or if it was not asked for.
	Oldest *Transaction
}

func (s *Sample) waits() bool {
	if s.Rows != nil {
		return s.Rows.Wait
	}
	return !replication.Reached(s.Slot.Position(), s.Slot.ServerLSN)
}

// place changes when something is confirmed.
func (s *Sample) place() uint64 {
	if s.Rows != nil {
		return uint64(s.Rows.Writes)
	}
	return uint64(s.Slot.Position())
}

// invalidated reports whether Postgres has given the slot up.
func (s *Sample) invalidated() bool {
	return s.Slot.WALStatus == "lost" || s.Slot.InvalidationReason != ""
}

// locked reports whether a polled table cannot be read for a lock.
func (s *Sample) locked() bool { return s.Rows != nil && s.Rows.Locked != "" }

// rests reports whether a pause has taken effect. It has not while a walsender holds the slot.
func (s *Sample) rests() bool { return s.Own.Paused && !s.Slot.Active }

// ours reports whether the slot's holder is, or was, the walsender of this instance.
func (s *Sample) ours() bool { return s.Slot.Active && s.Slot.ActivePID == s.Own.Walsender }

// mayBeHeldElsewhere reports whether another process reads the slot, and may delay its confirmations for an open transaction.
func (s *Sample) mayBeHeldElsewhere() bool {
	return s.Slot.Standbys == replication.Wildcard && s.Slot.Active && !s.ours()
}

// Patience returns how long WAL may wait in a healthy bridge that writes a checkpoint each interval.
func Patience(interval time.Duration) time.Duration {
	return max(interval, 30*time.Second) + 10*time.Second
}

// reportOf returns the report on a watch that has a sample at least.
func reportOf(d Deployment, w *Watch) Report {
	slot := &w.Samples[len(w.Samples)-1].Slot
	return Report{
		Progress: *Judge(Facts{Deployment: d, Watch: w}), Room: room(w.Samples), HeldBackBy: heldBackBy(w.Samples),
		WALStatus: slot.WALStatus, RestartLag: slot.RestartLag(), ConfirmedLag: slot.ConfirmedLag(), ServerLSN: slot.ServerLSN,
	}
}

// memory is how far back samples count, except for the beginning of a stall.
const memory = 5 * time.Minute

// forget drops the samples that Judge does not need any more.
func forget(samples []Sample) []Sample {
	first, now := stillSince(samples), samples[len(samples)-1].At
	kept := samples[:0]
	for i, s := range samples {
		if i == first || now.Sub(s.At) <= memory {
			kept = append(kept, s)
		}
	}
	return kept
}

// delivered grows when the broker has acknowledged more.
func (s *Sample) delivered() uint64 { return max(s.place(), uint64(s.Own.Delivered)) }

func (s *Sample) undelivered() bool {
	if s.Rows != nil {
		return s.Rows.Wait
	}
	at, end := event.LSN(s.delivered()), s.Slot.ServerLSN
	return !replication.Reached(at, end) && (end%walPage != 0 || end-at >= walPage)
}
