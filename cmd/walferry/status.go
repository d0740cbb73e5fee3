package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/ops/status"
)

func statusCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show slots, lag and running bridges",
		Long: "Show the state of each slot in Postgres, and of each bridge in the process that answers at admin.listen.\n" +
			"Fail if a slot cannot be read, is lost or keeps 80 % of its limit, if a bridge has halted, if events are stalled,\n" +
			"or if the audit has found unsent rows.\n" +
			"If no walferry answers, that is shown but does not fail, because it may run on another host. `walferry healthcheck`\n" +
			"fails then.",
		Example: "  walferry status --config walferry.yaml\n  walferry status --json",
		Args:    noArgs,
	}
	path := configFlag(cmd)
	adminListenFlag(cmd)
	asJSON := cmd.Flags().Bool("json", false, "print JSON")
	ignoreHalt := cmd.Flags().Bool("ignore-halt", false, "show a halted bridge, but fail only if a slot is lost or cannot be read")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, err := loadConfig(*path)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), 15*time.Second)
		defer cancel()
		reports, bad := status.Collect(ctx, cfg, warnings(cfg, os.Stderr))
		if *asJSON {
			err = printJSON(cmd.OutOrStdout(), reports)
		} else {
			err = printReports(cmd.OutOrStdout(), reports)
		}
		if err == nil && bad > 0 && (!*ignoreHalt || slices.ContainsFunc(reports, status.Report.SlotUnusable)) {
			err = fmt.Errorf("%d of %d databases have halted, or their slots are lost or cannot be read", bad, len(reports))
		}
		if err == nil && !*ignoreHalt && slices.ContainsFunc(reports, status.Report.Alarming) {
			err = errors.New("events are stalled, or a slot is close to its limit")
		}
		if err == nil && !*ignoreHalt && slices.ContainsFunc(reports, func(r status.Report) bool { return r.Audit.Alarming() }) {
			err = errors.New("the audit has found unsent rows")
		}
		return err
	}
	return cmd
}

func printReports(out io.Writer, reports []status.Report) error {
	w := tabwriter.NewWriter(out, 0, 4, 2, ' ', 0)
	for _, r := range reports {
		printf(w, "%s\n", r.Database)
		if s := r.Slot; s != nil {
			printf(w, "  slot\t%s\tactive %t, wal_status %s %s\n", s.Name, s.Active, s.WALStatus, s.InvalidationReason)
			if s.Holder != "" {
				printf(w, "  held by\t%s\n", s.Holder)
			}
			printf(w, "  confirmed_flush_lsn\t%s\t%s behind\n", s.ConfirmedFlushLSN, humanize.IBytes(uint64(s.ConfirmedLagBytes)))
			printf(w, "  restart_lsn\t%s\t%s of WAL kept\n", s.RestartLSN, humanize.IBytes(uint64(s.RestartLagBytes)))
		}
		if p := r.Polling; p != nil {
			printf(w, "  polling\t%s rows wait\tlease: %s\n", p.Waiting, cmp.Or(p.Holder, "free"))
			if p.HeldBack > 0 {
				printf(w, "  held back\t%s rows\tby progress.where\n", p.HeldBack)
			}
			for _, warning := range p.Warnings {
				printf(w, "  warning\t%s\n", warning)
			}
		}
		printGuard(w, r)
		if r.Bridge != nil {
			printBridge(w, r)
		}
		if r.Pause != nil {
			printf(w, "  pause\t%s\n", r.Pause)
		}
		if u := r.Undelivered; u == nil {
			printf(w, "  dead letters\tunknown\n")
		} else {
			printf(w, "  dead letters\t%s open\t%d parked keys\n", humanize.Comma(u.DeadLetters), u.ParkedKeys)
		}
		printUpkeep(w, r)
		for _, e := range r.Errors {
			printf(w, "  problem\t%s\n", e)
		}
	}
	return w.Flush()
}

// printUpkeep prints the results of the options audit and keep.
func printUpkeep(w io.Writer, r status.Report) {
	if r.Audit != nil {
		printf(w, "  audit\t%s\n", r.Audit)
		for _, line := range r.Audit.Details() {
			printf(w, "  \t%s\n", line)
		}
	}
	if r.Audit.Alarming() {
		printf(w, "  next\t%s\n", audit.RepairHint)
	}
	switch {
	case r.Bridge == nil || r.Bridge.Pruned == nil:
	case r.Bridge.Pruned.Failed():
		printf(w, "  pruned\tfailed %s: %s\n", ago(r.Bridge.Pruned.Time), r.Bridge.Pruned.Error)
	default:
		printf(w, "  pruned\t%s\n", ago(r.Bridge.Pruned.Time))
	}
}

// printBridge prints what the running process reports.
func printBridge(w io.Writer, r status.Report) {
	b := r.Bridge
	printf(w, "  bridge\t%s\trole %s, ready %t\n", b.State, b.Role, b.Ready)
	if k := b.BusyKey; k != nil {
		printf(w, "  busy key\tone key limits the speed: %d of its events wait; the first is %s, for topic %s\n", k.Events, k.EventID, k.Topic)
	}
	if b.Reason != "" && (r.Progress == nil || b.Reason != r.Progress.Reason) {
		printf(w, "  reason\t%s\n", b.Reason)
	}
	if b.Hint != "" && (r.Progress == nil || b.Hint != r.Progress.Cure) {
		printf(w, "  next\t%s\n", b.Hint)
	}
	behind := "unknown how far behind"
	if b.Role == "leader" {
		behind = fmt.Sprintf("%.1f seconds behind", b.Behind)
	}
	printf(w, "  published\t%s events\t%s\n", humanize.Comma(b.Events), behind)
	printf(w, "  in flight\t%d events\t%d session(s) so far\n", b.Inflight, b.Sessions)
	if backlog := b.CatchUp.String(); backlog != "" {
		printf(w, "  backlog\t%s\n", backlog)
	}
	if c := b.CatchUp; c != nil && c.Hint != "" {
		printf(w, "  next\t%s\n", c.Hint)
	}
	printf(w, "  last event\t%s\n", ago(b.LastEvent))
	for _, ignored := range b.Ignored.All() {
		printf(w, "  warning\t%s (hint: %s)\n", ignored, ignored.Hint)
	}
	if b.Lost != "" {
		printf(w, "  last loss\t%s\n", b.Lost)
	}
	if b.Synchronous {
		printf(w, "  problem\t%s\n", bridge.SynchronousStandby)
	}
	if k := b.Retention; k != nil {
		printf(w, "  replay from\t%s\t%s of WAL kept by slot %s\n", k.From, humanize.IBytes(uint64(k.WAL)), k.Slot)
		if k.Problem != "" {
			printf(w, "  problem\t%s\n", k.Problem)
		}
	}
}

// printGuard prints whether events move, and what endangers the slot.
func printGuard(w io.Writer, r status.Report) {
	if p := r.Progress; p != nil {
		verdict := string(p.Verdict)
		if p.Side != "" {
			verdict += " by " + string(p.Side)
		}
		printf(w, "  progress\t%s\t%s\n", verdict, p.Reason)
		if p.Cure != "" {
			printf(w, "  next\t%s\n", p.Cure)
		}
	}
	if r.Room != nil {
		printf(w, "  room\t%s\n", r.Room)
	}
	if t := r.HeldBackBy; t != nil {
		printf(w, "  held back by\t%s\n  next\t%s\n", t, t.Cure())
	}
	if r.Room.Tight() {
		printf(w, "  next\t%s\n", r.Room.Cure())
	}
}

func ago(t time.Time) string {
	if t.IsZero() {
		return "none yet"
	}
	return humanize.Time(t)
}
