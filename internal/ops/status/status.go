// Package status collects what `walferry status` shows: the sources, the instances, and one verdict for each database.
package status

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/halt"
	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/impl/wiring"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/ops/admin"
	"github.com/walferry/walferry/internal/ops/instance"
	"github.com/walferry/walferry/internal/ops/repair"
	"github.com/walferry/walferry/internal/proof/audit"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// Report is what `walferry status` prints for a database.
type Report struct {
	Database string                `json:"database"`
	Slot     *source.SlotStatus    `json:"slot,omitempty"`
	Polling  *source.PollingStatus `json:"polling,omitempty"` // instead of Slot, with source: poll
	Bridge   *bridge.Status        `json:"bridge,omitempty"`  // of the process at admin.listen
	Pause    *bridge.Pause         `json:"pause,omitempty"`
	// Audit is nil if the audit is off, or if its result cannot be read.
	Audit *audit.Report `json:"audit,omitempty"`
	// Undelivered is nil if the dead letters cannot be counted.
	Undelivered      *bridge.Undelivered `json:"undelivered,omitempty"`
	Errors           []string            `json:"errors,omitempty"`
	guard.Assessment                     // its Progress is never nil

	// Behind is for how many seconds events have waited. It is nil if that is not known.
	Behind    *float64      `json:"seconds_behind,omitempty"`
	Instances instance.List `json:"instances,omitempty"`
	Unlisted  string        `json:"instances_unknown,omitempty"` // why some may be missing
	Warnings  []string      `json:"warnings,omitempty"`          // about the instances

	// AtMost says that Behind includes the time since the leader's last sign of life.
	AtMost bool `json:"-"`
	// Running and Speaker are those of View.
	Running *bridge.Status `json:"-"`
	Speaker string         `json:"-"`
}

// SlotUnusable reports whether the slot is lost or cannot be read. With polling, that is the progress.
func (r Report) SlotUnusable() bool {
	if r.Polling != nil {
		return false
	}
	return r.Slot == nil || r.Slot.Lost()
}

// Collect returns a report for each of the databases. version is that of the command.
func Collect(ctx context.Context, cfg *config.Config, databases []config.Database, version string) []Report {
	local, reports, views := AskLocal(cfg.Admin.Listen), make([]Report, len(databases)), make([]*View, len(databases))
	var reads sync.WaitGroup // each may take seconds
	for i, db := range databases {
		reads.Go(func() {
			views[i] = Look(ctx, cfg, wiring.Open(wiring.New(cfg, db, zerolog.Nop())), local)
			reports[i] = views[i].report(ctx, local, version)
		})
	}
	reads.Wait()
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	for i, v := range views {
		reports[i].Undelivered = v.countLetters(ctx)
	}
	return reports
}

func (v *View) report(ctx context.Context, local Local, version string) Report {
	name := v.DB.Database.Name
	r := Report{
		Database: name, Bridge: Of(local.statuses, name), Pause: v.Pause, Instances: v.Instances, Unlisted: v.Unlisted, Running: v.Running, Speaker: v.Speaker,
	}
	for _, f := range v.Findings(version) {
		r.Warnings = append(r.Warnings, instance.Sentence(f))
	}
	r.judge(ctx, v)
	r.Audit = database.PeekAudit(ctx, v.DB)
	if r.Audit == nil && r.Bridge != nil {
		r.Audit = r.Bridge.Audit
	}
	if local.err != nil && len(v.Instances.Live()) == 0 {
		r.Errors = append(r.Errors, "no running walferry answers: "+local.err.Error())
	}
	return r
}

// judge adds what the source says of itself, and the verdict.
func (r *Report) judge(ctx context.Context, v *View) {
	s, err := v.DB.Source().Status(ctx, v.Running, v.Pause != nil)
	r.Slot, r.Polling, r.Assessment = s.Slot, s.Polling, s.Assessment
	if err != nil {
		r.Errors = append(r.Errors, err.Error())
	}
	halted := func(reason, cure string) {
		r.Progress = &guard.Judgement{Verdict: guard.Stalled, Side: guard.Bridge, Halted: true, Reason: reason, Cure: cure}
	}
	obstacle, _ := errors.AsType[*bridge.Error](bridge.Explain(r.Database, s.Obstacle))
	note := v.haltedBefore(ctx, s.Free)
	var damage *repair.Damage
	if !r.Progress.Lost() && !unreachable(r.Database, err) {
		damage = v.damage(ctx)
	}
	switch {
	case r.Progress.Lost():
	case v.Running != nil && v.Running.State.Halted():
		r.Progress = monitor.Verdict(v.Running)
	case obstacle != nil && obstacle.Class == bridge.Gap:
		halted("there is a gap: "+s.Obstacle.Error(), obstacle.Hint)
	case damage != nil && damage.Untraced:
		r.Progress = &guard.Judgement{Verdict: guard.Unknown, Reason: finding.Line(damage.Cause), Cure: "`walferry init`"}
	case damage != nil:
		halted(finding.Line(damage.Cause), source.HowToRestore(errors.Is(damage.Cause, replication.ErrNoTable)))
	case note != nil && !note.Unproven:
		halted("event "+note.Position+" cannot be published: "+note.Reason, "`walferry dlq show`")
		r.Errors = append(r.Errors, fmt.Sprintf("halted before event %s: `walferry dlq show`", note.Position))
	case r.SlotUnusable() && err != nil && !r.Progress.Is(guard.Stalled):
		r.Progress = &guard.Judgement{Verdict: guard.Unknown, Reason: finding.Line(err), Cure: "`walferry doctor`"}
	case r.Progress == nil:
		r.Progress = &guard.Judgement{Verdict: guard.Unknown, Reason: "nothing waits, and no instance publishes now", Cure: "`walferry run`"}
	default:
		r.Progress = v.Conclude(ctx, r.Progress, s.Waits())
	}
	if !r.SlotUnusable() {
		r.Behind = v.behind(r.Progress, s.Waits(), note)
		r.AtMost = s.Waits() && r.Progress.Is(guard.Flowing) && v.unseen() > 0
	}
}

// countLetters counts the dead letters. If that takes too long, it returns the last count of a running bridge, or nil.
func (v *View) countLetters(ctx context.Context) *bridge.Undelivered {
	if v.storeErr == nil {
		if c, err := delivery.Count(ctx, v.DB, nil); err == nil {
			return &bridge.Undelivered{DeadLetters: c.Open, ParkedKeys: len(c.Keys)}
		}
	}
	return cmp.Or(v.Running, &bridge.Status{}).Undelivered
}

// damage makes the checks of a bridge that starts, unless an instance tells. It returns nil if they pass, or if the servers do not answer.
func (v *View) damage(ctx context.Context) *repair.Damage {
	if v.Running != nil || v.storeErr != nil || v.held() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	d, err := repair.Inspect(ctx, v.DB)
	if err != nil { // the source has reported it
		return nil
	}
	return d
}

// unreachable reports whether err, which may be nil, says that a server does not answer now.
func unreachable(database string, err error) bool {
	explained, ok := errors.AsType[*bridge.Error](bridge.Explain(database, err))
	return ok && explained.Class == bridge.Retry
}

// haltedBefore returns the stored note about the event that has halted an earlier `walferry run`, if the source is free and no instance tells.
func (v *View) haltedBefore(ctx context.Context, free bool) *halt.PoisonNote {
	if !free || v.Running != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	p, err := halt.Read(ctx, v.DB)
	if err != nil {
		return nil
	}
	return p.Note
}

// Running asks the walferry that answers at listen for the status of its bridges.
func Running(listen string) (statuses []bridge.Status, err error) {
	err = ask(listen, "/status", &statuses)
	return statuses, err
}

func ask(listen, path string, answer any) error {
	url, err := admin.URL(listen, path)
	if err != nil {
		return err
	}
	body, err := admin.Get(url)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, answer)
}

// Of returns the status of a database's bridge among those of Running, or nil.
func Of(running []bridge.Status, database string) *bridge.Status {
	if i := slices.IndexFunc(running, func(s bridge.Status) bool { return s.Database == database }); i >= 0 {
		return &running[i]
	}
	return nil
}
