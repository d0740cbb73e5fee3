package flow

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/state"
)

// Facts is all that a caller of Judge knows about one database. Each part that is a pointer may be nil.
type Facts struct {
	Deployment
	// Watch is what a Watcher has seen.
	Watch *Watch
	// Told is an earlier result of Judge, in the place of Watch. It may come from another process, and from an earlier release.
	Told *Judgement
	// Instance is what the instance that has watched, or told, knows of itself.
	Instance *Instance
	// Inquiry is what a command has found out from the servers.
	Inquiry *Inquiry
	// Pause is the stored pause. It decides only what ends the verdict Paused.
	Pause *state.Pause
}

// Watch is what a Watcher has seen. It has samples, unless Problem or Dropped is set.
type Watch struct {
	Samples  []Sample // oldest first
	Patience time.Duration
	Problem  string // why there is no sample
	Dropped  bool   // the slot has a checkpoint, but does not exist
	// Expiry, if not nil, says that Postgres will invalidate the slot, because nobody uses it.
	Expiry *Expiry
}

// Expiry is the end of a slot's idle timeout.
type Expiry struct {
	When    string // such as "after 2026-01-02T03:04:05Z"
	Refusal string // Postgres' answer to the attempt to use the slot
}

// Instance is what a running bridge knows of itself.
type Instance struct {
	Halt   *Halt // nil unless it waits for a person
	Leads  bool
	Paused bool // it has no session, because of a pause
	// Refusal is nil unless it retries an unexpected error of Postgres.
	Refusal *Refusal
	// EventFails says that the oldest event keeps failing, and can be given up.
	EventFails bool
	// Session is nil for alerts and probes, which must be patient. A person who asks also gets what the session knows already.
	Session *Session
}

// Refusal is an error of a server that may pass, or may need a person.
type Refusal struct {
	Reason, Hint string
	ByBroker     bool // else by Postgres
	// ByOldPrimary says that walferry refuses the server, whose slot and rows therefore do not count.
	ByOldPrimary bool
}

// Session is what the present session knows, or the last one.
type Session struct {
	PauseStored bool
	Failure     string // the error of the last session, if the next has not begun
	FailureHint string
	Blocked     string // why the broker does not take an event
	WaitsFor    Side   // Standby or Postgres, if the session waits for one of them, or Broker, if that has acknowledged nothing for seconds
	Why         string // if it waits for Standby or Postgres
	// FailingStore names the store if the instance's last use of it has failed.
	FailingStore string
}

// Halt is why a bridge has stopped, or would stop at its start.
type Halt struct {
	Reason string
	Hint   string // the advice that comes with the error
	Damage Damage
	// NeedsMigration says that an outbox table is missing, and that the application may have to create it.
	NeedsMigration bool
	Event          *Event // nil unless one event is at fault
	// MayAwaitAdoption says that the slot works, has no checkpoint, and may be that of another program.
	MayAwaitAdoption bool
	// OtherCluster says that the checkpoint is of another cluster. Only a person knows whether this one has replaced it.
	OtherCluster bool
	// OtherLeader names an instance that says that it leads although this server cannot be streamed, or is "".
	OtherLeader string
}

// Damage says how a deployment differs from one that `walferry init` has completed.
type Damage int

// The kinds of damage.
const (
	Undamaged  Damage = iota // or only a person can correct it
	NeverSetUp               // nothing shows an earlier deployment
	Incomplete               // the configuration has more than was set up
	Gone                     // something that the deployment has had is missing or replaced
	Gap                      // the source cannot continue where the stored progress ends
)

// Event is an event that cannot be published.
type Event struct {
	Position, ID string
	Unsendable   bool // Postgres cannot send it, nor the rest of its transaction
	Internal     bool // that is because of an internal error, which may pass
	// WithoutPayload says that a dead letter cannot hold it. NoRow then says why no row keeps its payload, or is "".
	WithoutPayload bool
	NoRow          string
	// Advice is nil unless the advice of the error offers to give up the event.
	Advice *hint.AroundWayOut
}

// Look is what a command has seen of a source within a few seconds.
type Look struct {
	Polls   bool
	Problem string // why the source cannot be read
	// Invalidated and Dropped are the two ways in which a slot is lost.
	Invalidated, Dropped bool
	Holder               string // "" if the source is free
	Waits                bool   // it may have something to deliver
	WAL                  int64  // bytes that are not confirmed
	// Moves says that progress was stored lately, or that the source has moved or was taken during the look.
	Moves bool
	// Still is for how long nothing has moved, if a healthy bridge would have moved by now. Otherwise it is 0.
	Still time.Duration
	// Watch has samples of a slot that is held and still. The first one has the time of the checkpoint.
	Watch *Watch
}

// LookFor is how long a command waits for a source to move.
const LookFor = 5 * time.Second

// Silent is an instance that gives no sign of life.
type Silent struct {
	Name string
	// Overdue says that progress was last stored longer ago than the time between two signs of life.
	Overdue bool
}

// Outage is a server that does not answer.
type Outage struct {
	Name, Error string
	Hint        string // the advice that comes with the error, or ""
}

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
	if j.Is(Paused) && f.Pause != nil { // a told verdict may be from before the pause has changed hands
		j = j.advising(f.resume(f.Pause))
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

func (f *Facts) paused() *Judgement { return (&Judgement{Verdict: Paused}).advising(f.resume(f.Pause)) }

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

// bySamples judges a watch that has a sample at least.
func (f *Facts) bySamples(w *Watch) *Judgement {
	samples := w.Samples
	last := &samples[len(samples)-1]
	first := stillSince(samples)
	waited := last.At.Sub(samples[first].At)
	patient := waited < w.Patience
	switch {
	case last.Own.Idle && last.invalidated():
		return f.lost(true)
	case last.rests(), last.Own.Paused && patient:
		return f.paused()
	case !last.waits():
		return flowing()
	case f.NoStore && last.mayBeHeldElsewhere():
		return unknown("with * in synchronous_standby_names and no checkpoint, only the slot's holder knows how far it has come")
	case patient:
		j := withinPatience(samples, first)
		j.Seconds = waited.Seconds()
		return j
	}
	var j *Judgement
	var what string
	if last.Rows != nil {
		j = blameRows(last)
		what = "rows wait, and none was delivered"
	} else {
		recent := samples[slices.IndexFunc(samples, func(s Sample) bool { return last.At.Sub(s.At) < w.Patience }):]
		j = blame(recent)
		large := waited.Seconds() < float64(samples[first].Slot.RestartLag())/slowestDecoding
		if large && mayDecode(j.Side, recent) {
			j = &Judgement{Verdict: Decoding, Reason: fmt.Sprintf("the walsender, pid %s, seems to work on a large transaction", last.Slot.ActivePID)}
			j = j.advising(action("wait. If it stops working, that is reported as a stall"))
		}
		what = size(last.Slot.ConfirmedLag()) + " of WAL wait, and nothing was confirmed"
	}
	j.Seconds = waited.Seconds()
	j.Cause = j.Reason
	j.Reason = fmt.Sprintf("%s for %s: %s", what, waited.Round(time.Second), j.Cause)
	return j
}

func (e *Event) name() string {
	if e.ID == "" {
		return "the event"
	}
	return quote.Sprintf("the event with id %q", strings.ReplaceAll(e.ID, "`", "'"))
}
