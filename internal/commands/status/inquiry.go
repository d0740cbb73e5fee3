package status

import (
	"context"
	"errors"
	"time"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/wiring"
)

// inquiry is the verdict of a command, and what it has found on the way.
type inquiry struct {
	guard.Assessment
	source source.Status
	err    error            // of the source
	note   *halt.PoisonNote // about the event at which the last instance has ended, or nil
	// otherStop is why a bridge with another configuration has ended, or nil. The file may have been corrected since.
	otherStop *halt.Stop
}

// Assess returns the verdict, which is never nil, and what endangers the slot. Only the first call asks the servers, which may take seconds.
func (v *View) Assess(ctx context.Context) guard.Assessment { return v.inquire(ctx).Assessment }

func (v *View) inquire(ctx context.Context) *inquiry {
	if v.inquiry != nil {
		return v.inquiry
	}
	found := &inquiry{}
	found.source, found.err = v.DB.Source().Status(ctx, v.Running)
	if !found.source.Readable() {
		found.source.Look.Problem = found.err.Error()
		found.source.Look.Waits = true
	}
	q := &guard.Inquiry{Look: found.source.Look, Paused: v.Pause != nil, Silent: v.silentHolder()}
	q.TwoPrimaries = v.twoPrimaries(ctx)
	q.OldPrimary = v.oldPrimary(ctx)
	if leader := v.Instances.Live().Find(instance.Instance.Leads); leader != nil {
		q.Leader = leader.Name()
	}
	if v.storeErr != nil {
		q.Store = &guard.Outage{Name: v.DB.Store.Place(), Error: finding.Line(v.storeErr)}
	}
	facts := guard.Facts{Deployment: database.DeploymentOf(v.DB), Inquiry: q}
	if s := v.Running; s != nil {
		facts.Told = s.Progress
		facts.Instance = &guard.Instance{Leads: s.Role == "leader", EventFails: s.Failing != ""}
		q.ToldOfLoss = s.State == monitor.SlotLost || s.State == monitor.InGap
	}
	nobodyChecks := q.Holder == "" && (v.Running == nil || v.Running.State == monitor.Paused)
	switch {
	case !nobodyChecks, v.classOf(found.err) == bridge.Retry:
	case wiring.LacksAccess(v.storeErr):
		q.Refused = v.storeErr.Error()
	case v.storeErr == nil:
		found.note = v.openNote(ctx)
		v.checkStart(ctx, found.note, q)
		q.Stop, found.otherStop = v.lastStop()
	}
	if guard.NeedsBroker(facts) {
		q.Broker = v.brokerOutage(ctx)
	}
	found.Assessment = guard.Assessment{Progress: guard.Judge(facts), Room: found.source.Room, HeldBackBy: found.source.HeldBackBy}
	v.inquiry = found
	return found
}

// explain returns err, which must not be nil, as a bridge would report it.
func (v *View) explain(err error) *bridge.Error {
	explained, _ := errors.AsType[*bridge.Error](bridge.Explain(v.DB.Database.Name, err))
	return explained
}

// classOf returns "" for nil.
func (v *View) classOf(err error) bridge.Class {
	if err == nil {
		return ""
	}
	return v.explain(err).Class
}

// checkStart notes in q where a bridge that starts now would halt. note is that of openNote.
func (v *View) checkStart(ctx context.Context, note *halt.PoisonNote, q *guard.Inquiry) {
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	damage, err := database.Inspect(ctx, v.DB)
	if damage != nil {
		err = damage.Cause
	}
	if wiring.LacksAccess(err) {
		q.Refused = err.Error()
	}
	// An error without advice, such as a timeout, may be that of this command alone.
	certain := damage != nil || (match.Of[*hint.Error](err) && q.Refused == "")
	switch {
	case v.classOf(err) == bridge.Gap:
		q.Start = damage.Halt("there is a gap: "+err.Error(), v.explain(err).Hint)
	case certain:
		q.Start = damage.Halt(err.Error(), v.explain(err).Hint)
	case note != nil && !note.Unproven:
		q.Start = halt.Facts(v.DB, note)
	case err != nil:
		q.Unchecked = err.Error()
	}
}

// lastStop returns why the last bridge has ended: as own if it had the configuration of this command, and otherwise as other.
func (v *View) lastStop() (own *guard.Halt, other *halt.Stop) {
	stop := halt.StopIn(v.values, v.DB.CheckpointKey())
	if stop == nil || stop.Config != config.Fingerprint(v.cfg, v.DB.Database) {
		return nil, stop
	}
	return &guard.Halt{Reason: stop.String(), Hint: stop.Hint}, nil
}

// openNote returns the stored note about the event at which an earlier `walferry run` has ended, unless a person has decided on it.
func (v *View) openNote(ctx context.Context) *halt.PoisonNote {
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	p, err := halt.Read(ctx, v.DB)
	if err != nil {
		return nil
	}
	return halt.Open(p)
}

// silentHolder returns the instance that holds the source, if it is silent.
func (v *View) silentHolder() *guard.Silent {
	silent := v.Instances.Find(func(i instance.Instance) bool { return i.Silent && v.held() && i.Holds(*v.hold) })
	if silent == nil {
		return nil
	}
	return &guard.Silent{Name: silent.Name(), Overdue: time.Since(v.moved()).Seconds() > silent.Every}
}

// brokerOutage returns why the broker does not answer this command, or nil.
func (v *View) brokerOutage(ctx context.Context) *guard.Outage {
	b, canTell := v.DB.Broker.(broker.Checked)
	hasJustAnswered := v.values != nil && v.storeInBroker
	if !canTell || hasJustAnswered || ctx.Err() != nil {
		return nil
	}
	if v.Broker == nil {
		ctx, cancel := context.WithTimeout(ctx, serverTimeout)
		defer cancel()
		v.Broker = new(b.Check(ctx, v.cfg, nil))
	}
	if err := v.Broker.Outage(); err != nil {
		return &guard.Outage{Name: v.DB.Sink.Name(), Error: finding.Line(err), Hint: v.explain(err).Hint}
	}
	return nil
}
