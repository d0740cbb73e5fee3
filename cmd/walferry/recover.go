package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/ops/recovery"
)

func recoverCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Publish the rows that a lost slot has not sent, and create a new slot",
		Long: "Recover a slot that is lost: invalidated, dropped, left behind by a failover, or moved ahead of its checkpoint.\n" +
			"Create a new slot, and publish the older rows that no topic has. Then start `walferry run` again.\n\n" +
			"Every row that is still in an outbox table is published. Rows that were deleted and logical messages are lost.\n" +
			"Rows with the same key are in commit order only with track_commit_timestamp or outbox.order_column. The output\n" +
			"says which order is used.\n\n" +
			"Stop `walferry run` first. The role needs SELECT on the outbox tables. If the command is killed, run it again.\n" +
			"If the slot is intact and agrees with its checkpoint, recover fails, unless --from names an older checkpoint. To\n" +
			"recover an accepted gap, name the checkpoint that --accept-gap saved: `walferry checkpoint list` shows it.",
		Example: "  walferry recover --dry-run\n  walferry recover --database shop --report resent.ndjson\n" +
			"  walferry recover --from gap-20261130-174500   # what --accept-gap left out",
		Args: noArgs,
	}
	path, name := configFlag(cmd), databaseFlag(cmd)
	from := cmd.Flags().String("from", "", "publish the rows after the saved checkpoint with this `name`, not after the current one")
	dryRun := cmd.Flags().Bool("dry-run", false, "change nothing; print how many rows would be published")
	_ = cmd.RegisterFlagCompletionFunc("from", savedNames) // it fails only for an unknown flag
	report := reportFlag(cmd)
	timeout := cmd.Flags().Duration("timeout", 0, "fail after this `duration`; 0: no limit")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, db, err := chosenOne(*path, *name, needsState)
		if err != nil {
			return err
		}
		if err := needsWAL(db, "polling has no slot to lose: `walferry run` publishes each pending row, and `walferry reconcile --repair` what the broker has lost"); err != nil {
			return err
		}
		ctx, stop := within(cmd, *timeout)
		defer stop()
		return recovering(cfg, db, *report, cmd.OutOrStdout(), func(o recovery.Options) (*recovery.Report, error) {
			o.From, o.DryRun = *from, *dryRun
			return recovery.Run(ctx, o)
		})
	}
	return cmd
}

// reportFlag adds the --report flag to cmd. It names a file that lists the published rows.
func reportFlag(cmd *cobra.Command) *string {
	return cmd.Flags().String("report", "", "append a line of JSON to this `file` for each published row: id, topic, partition, offset")
}

// recovering calls run, which publishes rows from the outbox tables for a recovery or a backfill. It displays progress and prints the result to w. If
// file is not "", it appends a line of JSON to that file for each published row.
func recovering(cfg *config.Config, db config.Database, file string, w io.Writer, run func(recovery.Options) (*recovery.Report, error)) (err error) {
	collectEarly(1)
	progress := newProgress(db.Name)
	defer progress.end()
	say := progress.say(w)
	o := recovery.Options{DB: progress.options(cfg, db), Say: say, Progress: progress.show}
	if file != "" {
		var f *os.File
		// Append, because the report may list rows that an earlier, killed run published. This run does not publish them again.
		f, err = os.OpenFile(file, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			return &usageError{fmt.Errorf("--report: %w", err)}
		}
		lines := json.NewEncoder(f) // unbuffered: each line of JSON is a single write
		o.Sent = func(s recovery.Sent) error { return lines.Encode(s) }
		defer func() { err = errors.Join(err, f.Close()) }()
	}
	report, err := run(o)
	progress.end()
	if err != nil {
		return err
	}
	for _, topic := range slices.Sorted(maps.Keys(report.Topics)) {
		say(fmt.Sprintf("published %d rows to topic %s", report.Topics[topic], topic))
	}
	if report.Sent > 0 {
		say(fmt.Sprintf("the first is %s, the last %s", place(report.First), place(report.Last)))
	}
	if report.Start != 0 { // 0 after a dry run
		say(fmt.Sprintf("start `walferry run` now: it continues at %s", report.Start))
	}
	return nil
}

func place(s recovery.Sent) string {
	switch {
	case s.Offset < 0:
		return fmt.Sprintf("%q of topic %s", s.ID, s.Topic)
	case s.Partition < 0: // JetStream
		return fmt.Sprintf("%q at sequence %d of topic %s", s.ID, s.Offset, s.Topic)
	}
	return fmt.Sprintf("%q at offset %d of partition %d of topic %s", s.ID, s.Offset, s.Partition, s.Topic)
}
