package guard

import (
	"cmp"
	"fmt"
	"strings"
)

// Judge returns the verdict on a database, with its cause and the next step. It returns nil if there are no facts, and changes none.
//
// The parts of the facts are heard in this order, because each knows something that the earlier ones cannot: the watch, the instance that keeps
// it, and a command that asks the instance and the servers.
func Judge(f Facts) *Judgement {
	j := f.told()
	if f.Watch != nil {
		j = f.byWatch(f.Watch)
	}
	if f.Instance != nil {
		j = f.byInstance(j)
	}
	if f.Inquiry != nil {
		j = f.byInquiry(j)
	}
	return f.withFailingEvent(j)
}

// JudgeHalt is Judge for a caller that knows only of a halt.
func JudgeHalt(d Deployment, h *Halt) *Judgement {
	return Judge(Facts{Deployment: d, Instance: &Instance{Halt: h}})
}

// told returns Facts.Told with a step. Earlier releases have only its text.
func (f *Facts) told() *Judgement {
	switch j := f.Told; {
	case j == nil || j.Next != nil || j.Cure == "":
		return j
	case j.SlotLost:
		return j.advising(f.replaceSlot())
	default:
		return j.advising(action(j.Cure))
	}
}

func stalled(side Side, reason string, next advice) *Judgement {
	return (&Judgement{Verdict: Stalled, Side: side, Reason: reason}).advising(next)
}

func unknown(reason string) *Judgement { return &Judgement{Verdict: Unknown, Reason: reason} }

func flowing() *Judgement { return &Judgement{Verdict: Flowing} }

func (f *Facts) paused() *Judgement { return (&Judgement{Verdict: Paused}).advising(f.resume()) }

// lost returns the verdict on a slot that is invalidated, or else dropped.
func (f *Facts) lost(invalidated bool) *Judgement {
	why := "it has a checkpoint, but does not exist any more"
	if invalidated {
		why = "Postgres has invalidated it, and keeps no WAL for it"
	}
	j := stalled(Postgres, "the slot is lost: "+why, f.replaceSlot())
	j.SlotLost = true
	return j
}

func (f *Facts) halted(h *Halt) *Judgement {
	j := stalled(Bridge, oneLine(h.Reason), f.afterHalt(h))
	j.Halted = true
	return j.unlessCopy(h.OtherLeader)
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

func (f *Facts) byWatch(w *Watch) *Judgement {
	switch {
	case w.Dropped:
		return f.lost(false)
	case w.Problem != "":
		return unknown(oneLine(w.Problem))
	}
	j := f.bySamples(w)
	if w.Expiry == nil || j.SlotLost {
		return j
	}
	reason := fmt.Sprintf("Postgres invalidates the slot %s, because walferry cannot keep it in use: %s", w.Expiry.When, w.Expiry.Refusal)
	return stalled(Postgres, reason, action("let walferry publish again before that, or raise idle_replication_slot_timeout")).since(j)
}

// since gives a new verdict the time of waiting of an earlier one, which may be nil.
func (p *Judgement) since(earlier *Judgement) *Judgement {
	if earlier != nil {
		p.Seconds = earlier.Seconds
	}
	return p
}

// byInstance corrects the verdict of a watch, which may be some seconds old, by the present state of its instance.
func (f *Facts) byInstance(j *Judgement) *Judgement {
	i := f.Instance
	stalledByServer := j.Is(Stalled) && j.Side != Bridge
	switch {
	case i.Refusal != nil && i.Refusal.ByOldPrimary:
		return atOldPrimary(i.Refusal).since(j)
	case j.Lost() && i.Leads:
		j = unknown("the new slot has not been looked at yet")
	case j.Lost():
		return j
	case i.Halt != nil && i.Session == nil && stalledByServer: // that needs an alert of its own
		return j
	case i.Halt != nil:
		return f.halted(i.Halt).since(j)
	case i.Refusal != nil:
		side := Postgres
		if i.Refusal.ByBroker {
			side = Broker
		}
		return stalled(side, oneLine(i.Refusal.Reason), action(i.Refusal.Hint+"; walferry keeps trying")).since(j)
	case j.Is(Stalled) && j.Cause == hasHalted:
		j = unknown("the halt has just ended")
	case i.Paused && j.Is(Flowing):
		j = f.paused()
	}
	if i.Session == nil || j.isHalt() {
		return j
	}
	return f.bySession(j, i.Session)
}

// bySession returns what a session knows before its watch has run out of patience.
func (f *Facts) bySession(j *Judgement, s *Session) *Judgement {
	blamesAnInstance := j.Is(Stalled) && (j.Side == Other || j.Side == Bridge)
	blamesTheStore := j.Is(Stalled) && j.Side == Store
	mayBeTheStore := blamesAnInstance || blamesTheStore
	switch {
	case s.Blocked != "":
		return stalled(Broker, oneLine(s.Blocked), action("correct that; "+continues)).since(j)
	case mayBeTheStore && s.FailingStore != "": // all instances need the same store
		return stalled(Store, s.FailingStore+" is not available, and events wait", f.run(" asks the store and the broker", "status")).since(j)
	case j.Is(Stalled), j.Is(Decoding), j.Is(Paused) && s.PauseStored:
		return j
	case f.Instance.Paused:
		return f.paused()
	case s.Failure != "":
		suspected := &Judgement{Verdict: Unknown, Side: Bridge, Reason: "the last session has failed: " + oneLine(s.Failure)}
		return suspected.advising(action(cmp.Or(s.FailureHint, "if that lasts, correct its cause; "+continues))).since(j)
	case s.WaitsFor == Standby:
		return stalled(Standby, oneLine(s.Why), action(startStandby)).since(j)
	case s.WaitsFor == Postgres:
		return stalled(Postgres, oneLine(s.Why), action(correctPostgres)).since(j)
	case s.WaitsFor == Broker:
		return stalled(Broker, unacknowledged, action(repairBroker)).since(j)
	case j.Is(Paused):
		return unknown("the pause has just ended").since(j)
	}
	return j
}

// withFailingEvent adds the advice about an event that keeps failing to j, which may be nil.
func (f *Facts) withFailingEvent(j *Judgement) *Judgement {
	const text = "If one event is at fault, `walferry dlq show` names the event"
	fails := f.Instance != nil && f.Instance.EventFails
	waits := j.Is(Stalled) || j.Is(Unknown)
	if !fails || !waits || j.isHalt() {
		return j
	}
	if hasAdvice := strings.HasSuffix(j.Cure, text); hasAdvice { // in the verdict that an instance has stored, only the text shows it
		return j
	}
	next := advice{text: text}
	if j.Next != nil {
		next = advice{*j.Next, j.Cure + ". " + text}
	}
	if next.Command == nil {
		next.Command = f.command("dlq", "show")
	}
	return j.advising(next)
}
