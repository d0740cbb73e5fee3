package flow

import "strings"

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
	Standby      Side = "standby_server" // of synchronous_standby_names or synchronized_standby_slots
	Postgres     Side = "postgres"       // it holds up polling or a catch-up, or has lost the slot
	Broker       Side = "broker"
	Store        Side = "store"
	Bridge       Side = "bridge" // it has halted, or its sessions fail
)

// Sides lists all sides.
func Sides() []Side {
	return []Side{Walsender, OldWalsender, Other, Standby, Postgres, Broker, Store, Bridge}
}

// Judgement says whether events move, why not, and what to do then. Only Judge makes one.
type Judgement struct {
	Verdict Verdict `json:"verdict"`
	Side    Side    `json:"side,omitempty"`  // if stalled; if unknown, who is suspected
	Seconds float64 `json:"waiting_seconds"` // for how long something has waited, and nothing has moved
	Reason  string  `json:"reason,omitempty"`
	Cure    string  `json:"cure,omitempty"` // what to do next, as text for people
	// Next is what to do next, as a value.
	Next *Step `json:"next,omitempty"`
	// SlotLost is true if the stall is that the slot is lost or dropped.
	SlotLost bool `json:"slot_lost,omitempty"`
	// Halted is true if the stall lasts until a person acts on walferry.
	Halted bool `json:"halted,omitempty"`
	// Cause is the part of Reason that does not depend on who asks, or when. It is empty if that is all of it.
	Cause string `json:"cause,omitempty"`
}

// Lost reports whether p, which may be nil, says that the slot is lost.
func (p *Judgement) Lost() bool { return p != nil && p.SlotLost }

// isHalt reports whether p, which may be nil, waits for a person.
func (p *Judgement) isHalt() bool { return p != nil && (p.Halted || p.SlotLost) }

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
	if p.isHalt() {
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

// The causes of verdicts that doubt the server.
const (
	isOldPrimary    = "the server is an old primary"
	hasTwoPrimaries = "the DSN reaches two primaries"
)

// IsAboutPrimaries reports whether p says that walferry may have reached the wrong server.
func (p *Judgement) IsAboutPrimaries() bool {
	return p.Cause == isOldPrimary || p.Cause == hasTwoPrimaries
}

// atOldPrimary returns the verdict on a server that was never on the timeline of the checkpoint.
func atOldPrimary(r *Refusal) *Judgement {
	j := stalled(Postgres, isOldPrimary+": "+oneLine(r.Reason), action(r.Hint))
	j.Cause = isOldPrimary
	return j
}

// betweenPrimaries replaces p, which is about one of two primaries.
// Events may flow from that one while the services write to the other.
func (p *Judgement) betweenPrimaries(r *Refusal) *Judgement {
	j := &Judgement{Verdict: Unknown, Side: Postgres, Cause: hasTwoPrimaries, Reason: r.Reason}
	if p.Is(Stalled) {
		j.Verdict = Stalled
	}
	return j.advising(action(r.Hint)).since(p)
}

// unlessCopy puts IfCopy before the advice of p, unless leader is "". The step stays, because it refuses on a copy.
func (p *Judgement) unlessCopy(leader string) *Judgement {
	if leader == "" || p.Next == nil || strings.Contains(p.Cure, RenameCopy) {
		return p
	}
	return p.advising(advice{*p.Next, IfCopy(leader) + ". Otherwise: " + p.Cure})
}

// since gives a new verdict the time of waiting of an earlier one, which may be nil.
func (p *Judgement) since(earlier *Judgement) *Judgement {
	if earlier != nil {
		p.Seconds = earlier.Seconds
	}
	return p
}

// advising returns a copy of p with another next step.
func (p *Judgement) advising(next advice) *Judgement {
	advised := *p
	advised.Cure = next.text
	advised.Next = &next.Step
	return &advised
}
