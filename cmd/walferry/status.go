package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/ops/status"
)

func statusCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show slots, lag and running bridges",
		Long: "Show the state of each slot in Postgres, and of each bridge in the process that answers at admin.listen.\n" +
			"Fail if a slot cannot be read or is lost, or if a bridge has halted. If no walferry answers, that is shown but does\n" +
			"not fail, because it may run on another host. `walferry healthcheck` fails then.",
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
		if b := r.Bridge; b != nil {
			printf(w, "  bridge\t%s\trole %s, ready %t\n", b.State, b.Role, b.Ready)
			if b.Reason != "" {
				printf(w, "  reason\t%s\n", b.Reason)
			}
			if b.Hint != "" {
				printf(w, "  next\t%s\n", b.Hint)
			}
			behind := "unknown how far behind"
			if b.Role == "leader" {
				behind = fmt.Sprintf("%.1f seconds behind", b.Behind)
			}
			printf(w, "  published\t%s events\t%s\n", humanize.Comma(b.Events), behind)
			printf(w, "  in flight\t%d events\t%d session(s) so far\n", b.Inflight, b.Sessions)
			printf(w, "  last event\t%s\n", ago(b.LastEvent))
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
		if r.Pause != nil {
			printf(w, "  pause\t%s\n", r.Pause)
		}
		if u := r.Undelivered; u == nil {
			printf(w, "  dead letters\tunknown\n")
		} else {
			printf(w, "  dead letters\t%s open\t%d parked keys\n", humanize.Comma(u.DeadLetters), u.ParkedKeys)
		}
		for _, e := range r.Errors {
			printf(w, "  problem\t%s\n", e)
		}
	}
	return w.Flush()
}

func ago(t time.Time) string {
	if t.IsZero() {
		return "none yet"
	}
	return humanize.Time(t)
}
