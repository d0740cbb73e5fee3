// Package guard watches a replication slot from outside of any session: whether its WAL is confirmed, how much room is left before Postgres
// gives it up, and which transaction holds it back. If tables are polled, their waiting rows take the place of WAL.
// [Judge] is a pure function of samples; a [Watcher] takes them.
//
// Traps:
//   - A walsender that hangs keeps its slot active, and shows the wait event that it had last. Only movement is evidence.
//   - One that decodes a large transaction may send nothing, and move neither its LSN nor its statistics. But its wait event changes.
//   - confirmed_flush_lsn stands still inside of a large transaction, while the checkpoint moves. Before its first event, nothing moves.
//   - The checkpoint moves by hundreds of events, which a slow broker acknowledges in minutes. So Own.Partial counts too.
//   - WAL without events may stay unconfirmed for 30 s: see checkpoint.Keeper. And flushed WAL may end inside of a record for 15 s.
//   - Every role sees pid, application and transaction ID of each session, but the start of its transaction only with pg_read_all_stats.
//
// test/oncall has its drills.
package guard

import (
	"time"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/replication"
)

// Verdict says whether events move.
type Verdict string

// The verdicts.
const (
	Flowing  Verdict = "flowing"  // nothing waits, or what waits moves
	Decoding Verdict = "decoding" // nothing moves, and a large transaction explains it
	Paused   Verdict = "paused"   // nothing moves, as a person has asked
	Stalled  Verdict = "stalled"
	Unknown  Verdict = "unknown"
)

// Verdicts lists all verdicts.
func Verdicts() []Verdict { return []Verdict{Flowing, Decoding, Paused, Stalled, Unknown} }

// Side is who stalls.
type Side string

// The sides.
const (
	Walsender    Side = "walsender"      // of this instance's session
	OldWalsender Side = "old_walsender"  // of a session of this instance that has ended
	Other        Side = "other_instance" // or its walsender
	Standby      Side = "standby_server" // of synchronized_standby_slots
	Postgres     Side = "postgres"       // it holds up polling or a catch-up, or has lost the slot
	Broker       Side = "broker"
	Store        Side = "store"
	Bridge       Side = "bridge" // it has halted, or its sessions fail
)

// Sides lists all sides.
func Sides() []Side {
	return []Side{Walsender, OldWalsender, Other, Standby, Postgres, Broker, Store, Bridge}
}

// Judgement says whether events move.
type Judgement struct {
	Verdict Verdict `json:"verdict"`
	Side    Side    `json:"side,omitempty"`  // if stalled; if unknown, who is suspected
	Seconds float64 `json:"waiting_seconds"` // for how long something has waited, and nothing has moved
	Reason  string  `json:"reason,omitempty"`
	Cure    string  `json:"cure,omitempty"`
	// SlotLost is true if the stall is that the slot is lost or dropped.
	SlotLost bool `json:"slot_lost,omitempty"`
	// Halted is true if the stall lasts until a person acts on walferry.
	Halted bool `json:"halted,omitempty"`
	// Cause is the part of Reason that does not depend on who asks, or when. It is empty if that is all of it.
	Cause string `json:"cause,omitempty"`
}

// Lost returns the judgement of a slot that is invalidated, or else dropped.
func Lost(invalidated bool) Judgement {
	why := "it has a checkpoint, but does not exist any more"
	if invalidated {
		why = "Postgres has invalidated it, and keeps no WAL for it"
	}
	return Judgement{
		Verdict: Stalled, Side: Postgres, SlotLost: true, Reason: "the slot is lost: " + why,
		Cure: "`walferry repair` publishes what the outbox tables still hold, and makes a new slot. Delete no rows until then",
	}
}

// Lost reports whether p, which may be nil, says that the slot is lost.
func (p *Judgement) Lost() bool { return p != nil && p.SlotLost }

// Is reports whether p, which may be nil, has the verdict.
func (p *Judgement) Is(v Verdict) bool { return p != nil && p.Verdict == v }

// Alarming reports whether p, which may be nil, has found or suspects a stall.
func (p *Judgement) Alarming() bool { return p.Is(Stalled) || p.Is(Unknown) && p.Side != "" }

// Blank reports whether p, which may be nil, tells nothing.
func (p *Judgement) Blank() bool { return p == nil || p.Is(Unknown) && p.Side == "" }

// Halted is the one name, in text for people, of all states that wait for a person.
const Halted = "halted"

// Name returns the name of the verdict in text for people.
func (p *Judgement) Name() string {
	if p.Halted || p.SlotLost {
		return Halted
	}
	return string(p.Verdict)
}

// Sentence returns the verdict with its reason.
func (p *Judgement) Sentence() string {
	text := p.Name()
	if text == string(Stalled) {
		text += " by " + string(p.Side)
	}
	if p.Reason != "" {
		text += ": " + p.Reason
	}
	return text
}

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

	blind bool // there is no sample
}

// Own is what an instance knows of itself.
type Own struct {
	Walsender string // pid of the walsender of its last session
	Session   bool   // that session still runs
	Waits     Side   // Broker, Store or Postgres, if that session waits for one of them
	Why       string // if it waits for Postgres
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
	// Oldest is the oldest open transaction of the server. It is nil if there is none, or if it was not asked for.
	Oldest *Transaction
}

func (s *Sample) waits() bool {
	if s.Rows != nil {
		return s.Rows.Wait
	}
	return !replication.Reached(s.Slot.ConfirmedFlush, s.Slot.ServerLSN)
}

// place changes when something is confirmed.
func (s *Sample) place() uint64 {
	if s.Rows != nil {
		return uint64(s.Rows.Writes)
	}
	return uint64(s.Slot.ConfirmedFlush)
}

// locked reports whether a polled table cannot be read for a lock.
func (s *Sample) locked() bool { return s.Rows != nil && s.Rows.Locked != "" }

// rests reports whether a pause has taken effect. It has not while a walsender holds the slot.
func (s *Sample) rests() bool { return s.Own.Paused && !s.Slot.Active }

// ours reports whether the slot's holder is, or was, the walsender of this instance.
func (s *Sample) ours() bool { return s.Slot.Active && s.Slot.ActivePID == s.Own.Walsender }

// Patience returns how long WAL may wait in a healthy bridge that writes a checkpoint each interval.
func Patience(interval time.Duration) time.Duration {
	return max(interval, 30*time.Second) + 10*time.Second
}

// Judge judges samples, oldest first. There must be one at least.
func Judge(samples []Sample, patience time.Duration) Report {
	slot := &samples[len(samples)-1].Slot
	return Report{
		Progress: progress(samples, patience), Room: room(samples), HeldBackBy: heldBackBy(samples),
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
