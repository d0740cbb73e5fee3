package guard

import (
	"fmt"
	"slices"
)

// byInquiry returns the verdict of a command. told is that of the instance which knows best, or nil.
func (f *Facts) byInquiry(told *Judgement) *Judgement {
	j, suspect := f.beforeOutages(told)
	q := f.Inquiry
	switch {
	case q.TwoPrimaries != nil:
		return j.betweenPrimaries(q.TwoPrimaries)
	case q.OldPrimary != nil:
		return atOldPrimary(q.OldPrimary).since(j)
	case q.cannotStream():
		j = j.unlessCopy(q.Leader)
	}
	if !suspect {
		return j
	}
	blame := func(side Side, cause, details string, next advice) *Judgement {
		blamed := &Judgement{Verdict: Unknown, Side: side, Cause: cause, Reason: cause + ": " + details}
		if j.Is(Stalled) {
			blamed.Verdict = Stalled
		}
		return blamed.advising(next).since(j)
	}
	switch {
	case q.Silent != nil && j.Side == Other, q.holderIsOverdue() && j.Is(Flowing):
		return blame(Other, "the instance that holds the source, "+q.Silent.Name+", is silent", "it hangs, or is cut off",
			action("end that process. If its host is gone, another instance takes over after wal_sender_timeout, or with polling after poll.lease"))
	case q.Broker != nil:
		return blame(Broker, q.Broker.Name+" cannot be reached", q.Broker.Error, f.reachBroker())
	case j.Is(Flowing): // the broker answers, so the store may refuse only this command
	case q.Store != nil && j.Side != Broker:
		return blame(Store, q.Store.Name+" cannot be read", q.Store.Error, f.run(" checks the store", "doctor"))
	}
	return j
}

// reachBroker is the advice for a broker that does not answer a command. Unless an instance runs, a wrong setting is as likely as an outage.
func (f *Facts) reachBroker() advice {
	if q := f.Inquiry; f.Instance == nil && q.Holder == "" && q.Broker.Hint != "" {
		return action(q.Broker.Hint)
	}
	return action(repairBroker)
}

func (q *Inquiry) holderIsOverdue() bool { return q.Silent != nil && q.Silent.Overdue }

// NeedsBroker reports whether Inquiry.Broker can change the result of Judge. A broker that is down takes seconds to ask.
func NeedsBroker(f Facts) bool {
	inquiry := f.Inquiry
	f.Inquiry = nil
	told := Judge(f)
	f.Inquiry = inquiry
	_, suspect := f.beforeOutages(told)
	return suspect
}

// beforeOutages returns the verdict by the instance, the checks of a start and the source. suspect says that a silent instance, the broker or
// the store may be the real cause.
func (f *Facts) beforeOutages(told *Judgement) (j *Judgement, suspect bool) {
	q := f.Inquiry
	slotIsLost := q.Invalidated || q.Dropped
	if told.Lost() && !slotIsLost && q.Problem == "" { // the instance has not seen the new slot yet
		told = nil
	}
	switch {
	case slotIsLost && !q.ToldOfLoss:
		j = f.lost(q.Invalidated)
		if q.Start != nil && q.Start.Damage != Gap { // a new slot is not enough
			j = j.advising(f.afterHalt(q.Start))
		}
		return j, false
	case told.isHalt():
		return told, false
	case q.Start != nil && q.Start.Damage == NeverSetUp:
		return unknown(oneLine(q.Start.Reason)).advising(f.afterHalt(q.Start)), false
	case q.Start != nil:
		return f.halted(q.Start), false
	case q.Problem != "" && !told.Is(Stalled):
		return unknown(oneLine(q.Problem)).advising(f.run("", "doctor")), false
	}
	j = f.bySource(told)
	if j.Is(Unknown) && !q.Waits {
		harmless := *j
		harmless.Side = ""
		return &harmless, false
	}
	return j, f.mayHideOutage(j)
}

// mayHideOutage reports whether j is what a silent instance, or an outage of the broker or the store, looks like.
func (f *Facts) mayHideOutage(j *Judgement) bool {
	q := f.Inquiry
	switch {
	case j.Is(Paused):
		return false
	case j.Is(Flowing): // that verdict is patient, and may be older than what the command has seen
		return q.Waits && (q.holderIsOverdue() || q.Store != nil)
	case j.Is(Decoding): // without the checkpoint, only the leader can tell that from a stall
		toldByLeader := f.Instance != nil && f.Instance.Leads
		return q.Store != nil && !toldByLeader
	case j.Side == Store:
		return q.Store != nil
	}
	return slices.Contains([]Side{"", Other, Bridge, Broker}, j.Side)
}

// bySource returns told, unless the command has seen more.
func (f *Facts) bySource(told *Judgement) *Judgement {
	q := f.Inquiry
	held := q.Holder != ""
	unread := told == nil && !held
	switch {
	case q.Paused && (q.Polls || unread): // with a slot, a pause has no effect while a walsender holds that
		return f.paused()
	case unread && q.Refused != "":
		j := f.byFreeSource(&q.Look)
		j.Reason += ". With the role of this command, a start would fail: " + oneLine(q.Refused)
		return j.advising(f.run("", "doctor"))
	case unread && q.Stop != nil:
		return f.halted(q.Stop).advising(f.startAgain(q.Stop.Hint))
	case unread && q.Unchecked != "":
		j := f.byFreeSource(&q.Look)
		j.Reason += ". The checks of a start have failed: " + oneLine(q.Unchecked)
		return j.advising(f.run("", "doctor"))
	case unread:
		return f.byFreeSource(&q.Look)
	case held && told.Blank():
		return f.byHeldSource(&q.Look)
	}
	return told
}

func (f *Facts) byFreeSource(l *Look) *Judgement {
	start := f.run("", "run")
	switch {
	case l.Polls && l.Waits:
		return stalled(Bridge, "rows wait, and no instance polls", start)
	case l.Polls:
		return unknown("nothing waits, and no instance publishes now").advising(start)
	case l.Moves:
		return unknown("no walferry read the slot a moment ago")
	case l.Still == 0:
		return unknown("no walferry reads the slot now").advising(start)
	}
	const cause = "no walferry reads the slot"
	j := stalled(Bridge, fmt.Sprintf("%s of WAL wait, %s, and its checkpoint is %s old", size(l.WAL), cause, rough(l.Still.Seconds())), start)
	j.Seconds = l.Still.Seconds()
	j.Cause = cause
	return j
}

func (f *Facts) byHeldSource(l *Look) *Judgement {
	switch {
	case !l.Waits, l.Moves:
		return flowing()
	case l.Watch != nil:
		return f.bySamples(l.Watch)
	case !l.Polls:
		return unknown("WAL waits, and none was confirmed within " + LookFor.String())
	}
	j := unknown("rows wait, and " + l.Holder + " has stored no progress for " + LookFor.String())
	j.Seconds = LookFor.Seconds()
	if l.Still > 0 {
		j.Verdict = Stalled
		j.Side = Other
	}
	return j.advising(action("the log and the status page of that instance say why"))
}
