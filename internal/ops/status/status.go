// Package status collects what `walferry status` shows: the sources, and the bridges of a running walferry.
package status

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/admin"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/guard"
	"github.com/walferry/walferry/internal/halt"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/wiring"
)

// Report is what `walferry status` prints for a database.
type Report struct {
	Database string                `json:"database"`
	Slot     *source.SlotStatus    `json:"slot,omitempty"`
	Polling  *source.PollingStatus `json:"polling,omitempty"` // instead of Slot, with source: poll
	Bridge   *bridge.Status        `json:"bridge,omitempty"`  // as reported by the admin server of a running walferry
	Pause    *bridge.Pause         `json:"pause,omitempty"`
	// Audit is nil if the audit is off, or if its result cannot be read.
	Audit *audit.Report `json:"audit,omitempty"`
	// Undelivered is nil if the dead letters cannot be counted.
	Undelivered *bridge.Undelivered `json:"undelivered,omitempty"`
	Errors      []string            `json:"errors,omitempty"`
	guard.Assessment
}

// SlotUnusable reports whether the slot is lost or cannot be read. With polling, that is the progress.
func (r Report) SlotUnusable() bool {
	if r.Polling != nil {
		return false
	}
	return r.Slot == nil || r.Slot.Lost()
}

// Collect returns a report for each database. bad counts those that have halted, or whose slot is lost or cannot be read.
func Collect(ctx context.Context, cfg *config.Config, log zerolog.Logger) (reports []Report, bad int) {
	running, runningErr := Running(cfg.Admin.Listen)
	reports, free := make([]Report, len(cfg.Databases)), make([]bool, len(cfg.Databases))
	var databases []database.DB
	var reads sync.WaitGroup // each may take seconds
	for i, db := range cfg.Databases {
		o, r := wiring.Open(wiring.New(cfg, db, log)), &reports[i]
		databases = append(databases, o)
		r.Database, r.Bridge = db.Name, Of(running, db.Name)
		if r.Bridge != nil {
			r.Pause = r.Bridge.Pause
		} else {
			r.Pause = o.PeekPause(ctx)
		}
		reads.Go(func() { free[i] = r.readSource(ctx, o) })
		reads.Go(func() {
			r.Audit = database.PeekAudit(ctx, o)
			if r.Audit == nil && r.Bridge != nil {
				r.Audit = r.Bridge.Audit
			}
		})
	}
	reads.Wait()
	for i, o := range databases {
		r := &reports[i]
		if runningErr != nil {
			r.Errors = append(r.Errors, "no running walferry answers: "+runningErr.Error())
		}
		halted := r.Bridge != nil && r.Bridge.State.Halted()
		if r.Bridge == nil && free[i] {
			if problem := haltedBefore(ctx, o); problem != "" {
				halted = true
				r.Errors = append(r.Errors, problem)
			}
		}
		if halted || r.SlotUnusable() {
			bad++
		}
	}
	countLetters(ctx, cfg, reports)
	return reports, bad
}

// readSource adds what the source says of itself, and reports whether it is free. Call it when Bridge and Pause are set.
func (r *Report) readSource(ctx context.Context, o database.DB) (free bool) {
	s, err := o.Source().Status(ctx, r.Bridge, r.Pause != nil)
	if err != nil {
		r.Errors = append(r.Errors, err.Error())
	}
	r.Slot, r.Polling, r.Assessment = s.Slot, s.Polling, s.Assessment
	if e, ok := errors.AsType[*bridge.Error](bridge.Explain(r.Database, s.Obstacle)); ok && e.Class == bridge.Gap {
		r.Progress = &guard.Judgement{Verdict: guard.Stalled, Side: guard.Bridge, Reason: "there is a gap: " + s.Obstacle.Error(), Cure: e.Hint}
	}
	return s.Free
}

// countLetters sets Undelivered in each report. If reading the dead letters takes too long, it takes the last count of the running bridge.
func countLetters(ctx context.Context, cfg *config.Config, reports []Report) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	for i, db := range cfg.Databases {
		r := &reports[i]
		if c, err := delivery.Count(ctx, wiring.Open(wiring.New(cfg, db, zerolog.Nop())), nil); err == nil {
			r.Undelivered = &bridge.Undelivered{DeadLetters: c.Open, ParkedKeys: len(c.Keys)}
		} else if r.Bridge != nil {
			r.Undelivered = r.Bridge.Undelivered
		}
	}
}

// haltedBefore returns a message naming the unpublishable event that halted an earlier `walferry run`, as recorded in Kafka. If there is no such
// event, or Kafka is unreachable, it returns "".
func haltedBefore(ctx context.Context, o database.DB) string {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	if p, err := halt.Read(ctx, o); err == nil && p.Note != nil {
		return fmt.Sprintf("halted before event %s: `walferry dlq show`", p.Note.Position)
	}
	return ""
}

// Running asks the walferry that answers at listen for the status of its bridges.
func Running(listen string) (statuses []bridge.Status, err error) {
	url, err := admin.URL(listen, "/status")
	if err != nil {
		return nil, err
	}
	body, err := admin.Get(url)
	if err == nil {
		err = json.Unmarshal(body, &statuses)
	}
	return statuses, err
}

// Of returns the status of a database's bridge among those of Running, or nil.
func Of(running []bridge.Status, database string) *bridge.Status {
	if i := slices.IndexFunc(running, func(s bridge.Status) bool { return s.Database == database }); i >= 0 {
		return &running[i]
	}
	return nil
}
