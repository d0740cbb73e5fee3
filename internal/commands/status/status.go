// Package status collects what `walferry status` shows: the sources, the instances, and one verdict for each database.
package status

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/admin"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wiring"
)

// Report is what `walferry status` prints for a database.
type Report struct {
	Database string                `json:"database"`
	Slot     *source.SlotStatus    `json:"slot,omitempty"`
	Polling  *source.PollingStatus `json:"polling,omitempty"` // instead of Slot, with source: poll
	Bridge   *monitor.Status       `json:"bridge,omitempty"`  // of the process at admin.listen
	Pause    *state.Pause          `json:"pause,omitempty"`
	// Audit is nil if the audit is off, or if its result cannot be read.
	Audit *audit.Report `json:"audit,omitempty"`
	// Undelivered is nil if the dead letters cannot be counted.
	Undelivered     *monitor.Undelivered `json:"undelivered,omitempty"`
	Errors          []string             `json:"errors,omitempty"`
	flow.Assessment                      // its Progress is never nil

	// Behind is for how many seconds events have waited. It is nil if that is not known.
	Behind    *float64      `json:"seconds_behind,omitempty"`
	Instances instance.List `json:"instances,omitempty"`
	Unlisted  string        `json:"instances_unknown,omitempty"` // why some may be missing
	Warnings  []string      `json:"warnings,omitempty"`          // about the instances, their files, open gaps and lost WAL

	// LostWAL has the ranges with published events that a promotion has discarded, for a day after they were found.
	LostWAL []state.LostWAL `json:"lost_wal,omitempty"`
	// Replays are the replays from the WAL that are running or can be resumed, oldest first.
	Replays []state.Replay `json:"replays,omitempty"`
	// Leftovers are the inactive slots of walferry's that the configuration does not have.
	Leftovers []readers.Leftover `json:"leftover_slots,omitempty"`
	// IgnoredTopics is ignore.topics of the command's configuration.
	IgnoredTopics []string `json:"ignored_topics,omitempty"`
	// FormerlyIgnored is nil unless events of topics that are no longer ignored wait for a person.
	FormerlyIgnored *ignored.Events `json:"formerly_ignored,omitempty"`

	// AtMost says that Behind includes the time since the leader's last sign of life.
	AtMost bool `json:"-"`
	// Running and Speaker are those of View.
	Running *monitor.Status `json:"-"`
	Speaker string          `json:"-"`
}

// SlotUnusable reports whether the slot is lost or cannot be read. With polling, that is the progress.
func (r Report) SlotUnusable() bool {
	if r.Polling != nil {
		return false
	}
	return r.Slot == nil || r.Slot.Lost()
}

// Collect returns a report for each of the databases. version is that of the command.
func Collect(ctx context.Context, entries wiring.Process, cfg *config.Config, databases []config.Database, version string) []Report {
	local, reports, views := AskLocal(cfg.Admin.Listen), make([]Report, len(databases)), make([]*View, len(databases))
	var reads sync.WaitGroup // each may take seconds
	for i, db := range databases {
		reads.Go(func() {
			opened := entries.OpenToCheck(cfg, db)
			defer opened.PG.CloseIdle()
			views[i] = Look(ctx, cfg, opened, local)
			reports[i] = views[i].report(ctx, local, version)
		})
	}
	reads.Wait()

	var replays [][]state.Replay
	for _, r := range reports {
		replays = append(replays, r.Replays)
	}
	state.ShareRunning(replays)

	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	for i, v := range views {
		reports[i].Undelivered = v.countLetters(ctx)
		v.DB.PG.CloseIdle()
	}
	return reports
}

// omitSettledLoss removes the report of a loss that needs no repair any more. An instance finds that out later.
func (r *Report) omitSettledLoss(ctx context.Context, v *View) {
	reporting := slices.DeleteFunc([]*monitor.Status{r.Running, r.Bridge}, func(s *monitor.Status) bool { return s == nil || s.Lost == "" })
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	if len(reporting) > 0 && delivery.LossesSettled(ctx, v.DB) {
		for _, s := range reporting {
			s.Lost = ""
		}
	}
}

// compareFile warns if events move, but not as the command's file says. If nothing moves, the verdict has the reason.
func (r *Report) compareFile(ctx context.Context, v *View) {
	if v.storeErr != nil || r.SlotUnusable() || !r.Progress.Is(flow.Flowing) {
		return
	}
	for _, d := range database.PeekDifferences(ctx, v.DB) {
		if d.Warns || d.Foreign {
			r.Warnings = append(r.Warnings, fmt.Sprintf("%s (hint: %s)", d.Reason, d.Next))
		}
	}
}

// judge adds what the source says of itself, and the verdict.
func (r *Report) judge(ctx context.Context, v *View) {
	found := v.inquire(ctx)
	r.Slot = found.source.Slot
	r.Polling = found.source.Polling
	r.Assessment = found.Assessment
	if found.err != nil && !wiring.IsAboutServer(found.err) {
		r.Errors = append(r.Errors, found.err.Error())
	}
	r.addFailedContacts(v, found.err, v.storeErr)
	if stop := found.otherStop; stop != nil {
		r.Warnings = append(r.Warnings, "with another configuration or version, "+stop.String())
	}
	if n := found.note; n != nil && !n.Unproven {
		r.Errors = append(r.Errors, fmt.Sprintf("halted before event %s: `walferry dlq show`", n.Position))
	}
	if !r.SlotUnusable() {
		waits := found.source.Look.Waits
		r.Behind = v.behind(r.Progress, waits, found.note)
		r.AtMost = waits && r.Progress.Is(flow.Flowing) && v.unseen() > 0
	}
}

// addFailedContacts adds the servers that this command cannot use, each with its advice, unless the report has that already.
func (r *Report) addFailedContacts(v *View, errs ...error) {
	given := []string{r.Progress.Cure}
	for _, err := range errs {
		if !wiring.IsAboutServer(err) {
			continue
		}
		switch advice := v.explain(err).Hint; {
		case advice == "":
			r.Errors = append(r.Errors, err.Error())
		case !slices.Contains(given, advice):
			given = append(given, advice)
			r.Errors = append(r.Errors, fmt.Sprintf("%v (hint: %s)", err, advice))
		}
	}
}

// Running asks the walferry that answers at listen for the status of its bridges.
func Running(listen string) (statuses []monitor.Status, err error) {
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
func Of(running []monitor.Status, database string) *monitor.Status {
	if i := slices.IndexFunc(running, func(s monitor.Status) bool { return s.Database == database }); i >= 0 {
		return &running[i]
	}
	return nil
}

// findLeftovers adds the slots that the configuration has left behind. It also looks if the entry's own slot is missing, as after a change of its name.
func (r *Report) findLeftovers(ctx context.Context, v *View) {
	if postgresIsDown := v.classOf(v.inquire(ctx).err) == bridge.Retry; postgresIsDown {
		return
	}
	db := v.DB
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	err := db.PG.With(ctx, func(conn *pgx.Conn) (err error) {
		r.Leftovers, err = readers.Leftovers(ctx, conn, &db.Database, db.Entries)
		return err
	})
	if err != nil && !r.SlotUnusable() { // otherwise the report has the cause already
		r.Errors = append(r.Errors, err.Error())
	}
}
