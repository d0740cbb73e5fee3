package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
)

// report is what `walferry status` prints for a database.
type report struct {
	Database string         `json:"database"`
	Slot     *slotReport    `json:"slot,omitempty"`
	Bridge   *bridge.Status `json:"bridge,omitempty"` // as reported by the admin server of a running walferry
	Errors   []string       `json:"errors,omitempty"`
}

// slotReport is the state of the slot in Postgres.
type slotReport struct {
	Name               string `json:"name"`
	Active             bool   `json:"active"`
	Holder             string `json:"holder,omitempty"` // the client that is streaming from the slot
	WALStatus          string `json:"wal_status"`
	InvalidationReason string `json:"invalidation_reason,omitempty"`
	RestartLSN         string `json:"restart_lsn"`
	ConfirmedFlushLSN  string `json:"confirmed_flush_lsn"`
	RestartLagBytes    int64  `json:"restart_lag_bytes"`
	ConfirmedLagBytes  int64  `json:"confirmed_lag_bytes"`
	SafeWALSizeBytes   int64  `json:"safe_wal_size_bytes"` // -1: no limit
}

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
	asJSON := cmd.Flags().Bool("json", false, "print JSON")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, err := loadConfig(*path)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), 15*time.Second)
		defer cancel()
		reports, bad := collect(ctx, cfg)
		if *asJSON {
			err = printJSON(cmd.OutOrStdout(), reports)
		} else {
			err = printReports(cmd.OutOrStdout(), reports)
		}
		if err == nil && bad > 0 {
			err = fmt.Errorf("%d of %d databases have halted, or their slots are lost or cannot be read", bad, len(reports))
		}
		return err
	}
	return cmd
}

func collect(ctx context.Context, cfg *config.Config) (reports []report, bad int) {
	running, runningErr := runningBridges(cfg.Admin.Listen)
	for _, db := range cfg.Databases {
		slot, err := readSlot(ctx, options(cfg, db))
		r := report{Database: db.Name, Slot: slot}
		if err != nil {
			r.Errors = append(r.Errors, err.Error())
		}
		if runningErr != nil {
			r.Errors = append(r.Errors, "no running walferry answers: "+runningErr.Error())
		}
		for i := range running {
			if running[i].Database == db.Name {
				r.Bridge = &running[i]
			}
		}
		halted := r.Bridge != nil && r.Bridge.State.Halted()
		if err == nil && r.Bridge == nil && !slot.Active {
			if problem := haltedBefore(ctx, options(cfg, db)); problem != "" {
				halted = true
				r.Errors = append(r.Errors, problem)
			}
		}
		if err != nil || halted || slot.WALStatus == "lost" || slot.InvalidationReason != "" {
			bad++
		}
		reports = append(reports, r)
	}
	return reports, bad
}

// haltedBefore returns a message naming the unpublishable event that halted an earlier `walferry run`, as recorded in Kafka. If there is no such
// event, or Kafka is unreachable, it returns "".
func haltedBefore(ctx context.Context, o wiring.Options) string {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	if p, err := bridge.ReadPoison(ctx, o); err == nil && p.Note != nil {
		return fmt.Sprintf("halted before event %s: `walferry dlq show`", p.Note.Position)
	}
	return ""
}

func runningBridges(listen string) (statuses []bridge.Status, err error) {
	url, err := adminURL(listen, "/status")
	if err != nil {
		return nil, err
	}
	body, err := get(url)
	if err == nil {
		err = json.Unmarshal(body, &statuses)
	}
	return statuses, err
}

func readSlot(ctx context.Context, o wiring.Options) (report *slotReport, err error) {
	err = o.WithSQL(ctx, func(conn *pgx.Conn) error {
		s, err := replication.ReadSlot(ctx, conn, o.Database.Slot)
		if err != nil {
			return err
		}
		report = &slotReport{
			Name: s.Name, Active: s.Active, WALStatus: s.WALStatus, InvalidationReason: s.InvalidationReason,
			RestartLSN: s.RestartLSN.String(), ConfirmedFlushLSN: s.ConfirmedFlush.String(),
			RestartLagBytes: s.RestartLag(), ConfirmedLagBytes: s.ConfirmedLag(), SafeWALSizeBytes: s.SafeWALSize,
		}
		if s.Active {
			report.Holder = s.Holder
		}
		return nil
	})
	return report, err
}

func printReports(out io.Writer, reports []report) error {
	w := tabwriter.NewWriter(out, 0, 4, 2, ' ', 0)
	for _, r := range reports {
		fmt.Fprintf(w, "%s\n", r.Database)
		if s := r.Slot; s != nil {
			fmt.Fprintf(w, "  slot\t%s\tactive %t, wal_status %s %s\n", s.Name, s.Active, s.WALStatus, s.InvalidationReason)
			if s.Holder != "" {
				fmt.Fprintf(w, "  held by\t%s\n", s.Holder)
			}
			fmt.Fprintf(w, "  confirmed_flush_lsn\t%s\t%s behind\n", s.ConfirmedFlushLSN, humanize.IBytes(uint64(s.ConfirmedLagBytes)))
			fmt.Fprintf(w, "  restart_lsn\t%s\t%s of WAL kept\n", s.RestartLSN, humanize.IBytes(uint64(s.RestartLagBytes)))
		}
		if b := r.Bridge; b != nil {
			fmt.Fprintf(w, "  bridge\t%s\trole %s, ready %t\n", b.State, b.Role, b.Ready)
			if b.Reason != "" {
				fmt.Fprintf(w, "  reason\t%s\n", b.Reason)
			}
			if b.Hint != "" {
				fmt.Fprintf(w, "  next\t%s\n", b.Hint)
			}
			behind := "unknown how far behind"
			if b.Role == "leader" {
				behind = fmt.Sprintf("%.1f seconds behind", b.Behind)
			}
			fmt.Fprintf(w, "  published\t%s events\t%s\n", humanize.Comma(b.Events), behind)
			fmt.Fprintf(w, "  in flight\t%d events\t%d session(s) so far\n", b.Inflight, b.Sessions)
			fmt.Fprintf(w, "  last event\t%s\n", ago(b.LastEvent))
			if b.Synchronous {
				fmt.Fprintf(w, "  problem\t%s\n", bridge.SynchronousStandby)
			}
			if k := b.Retention; k != nil {
				fmt.Fprintf(w, "  replay from\t%s\t%s of WAL kept by slot %s\n", k.From, humanize.IBytes(uint64(k.WAL)), k.Slot)
				if k.Problem != "" {
					fmt.Fprintf(w, "  problem\t%s\n", k.Problem)
				}
			}
		}
		for _, e := range r.Errors {
			fmt.Fprintf(w, "  problem\t%s\n", e)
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
