package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/plural"
)

func recoverCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "recover",
		Short: "Publish the rows since a saved checkpoint; otherwise use repair",
		Long: "Use `walferry repair` unless you need --from or --report. It does the same, and also restores a missing publication or checkpoint.\n\n" +
			"Recover from a slot that was invalidated, dropped, left behind by a failover, or moved ahead of its checkpoint. The command publishes " +
			"the missing rows, and creates the slot and the retention slot again. Then start `walferry run`.\n\n" +
			"Only rows that are still in an outbox table can be published. For deleted rows and logical messages, it prints a replay if the retention slot has them.\n\n" +
			"Stop `walferry run` first. The role needs SELECT on the outbox tables. If the command is interrupted, run it again.\n\n" +
			"To recover a gap that was skipped with --accept-gap, pass its checkpoint to --from. `walferry checkpoint list` shows the name.",
		Example: "  walferry recover --from gap-20261130-174500 --dry-run\n" +
			"  walferry recover --from gap-20261130-174500\n" +
			"  walferry recover --report resent.ndjson --database shop",
		Args: noArgs,
	})
	choiceFlags(cmd)
	from := cmd.Flags().String("from", "", "publish the rows after the saved checkpoint with this `name`, not after the current one")
	dryRun := cmd.Flags().Bool("dry-run", false, "change nothing: check the permissions, and count the rows that would be published")
	_ = cmd.RegisterFlagCompletionFunc("from", cmd.savedNames) // it fails only for an unknown flag
	report := reportFlag(cmd)
	timeout, out := timeoutFlag(cmd, 0), jsonFlag[*recoverResult](cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		cfg, db, err := chosenOne(cmd, needsState)
		if err != nil {
			return err
		}
		if err := needsWAL(db, "polling has no slot to lose: `walferry run` publishes each pending row, and `walferry repair` what the broker has lost"); err != nil {
			return err
		}
		ctx, stop := within(cmd, *timeout)
		defer stop()
		progress := newProgress(db.Name)
		o := recovery.Options{DB: cmd.openLogging(progress.stderr(), cfg, db), Say: progress.say(textOut(cmd)), From: *from, DryRun: *dryRun}
		if !*dryRun {
			o.DB.Detail = omit
		}
		r, err := recovering(progress, o, *report, func(o recovery.Options) (*recovery.Report, error) {
			if err := checkFile(ctx, cmd, cfg, db, fileUse{requires: database.OwnDeployment, delivers: true, timeout: *timeout}); err != nil {
				return nil, err
			}
			return recovery.Run(ctx, o)
		})
		if err != nil {
			return err
		}
		if *dryRun {
			return out.print(r)
		}
		o.Say(r.nextStep())
		if o.DB.PeekPause(ctx) != nil {
			o.Say("the database is paused, so also run `walferry resume`")
		}
		return out.print(r)
	}
	return cmd
}

// reportFlag adds the --report flag to cmd. It names a file that lists the published rows.
func reportFlag(cmd *command) *string {
	return cmd.Flags().String("report", "", "append a line of JSON to this `file` for each published row: id, topic, partition, offset")
}

// recoverResult is the result of `walferry recover` and `walferry dlq skip`.
type recoverResult struct {
	Database  string           `json:"database"`
	DryRun    bool             `json:"dry_run"`
	Checked   int64            `json:"checked_rows"`
	Missing   int64            `json:"missing_rows"`
	Published int64            `json:"published_rows"`
	Lost      int64            `json:"lost_rows"`
	Topics    map[string]int64 `json:"topics,omitempty"`
	Start     event.LSN        `json:"start_lsn,omitzero"`
	Notes     []string         `json:"notes,omitempty"`
}

// nextStep is for a result that has a Start.
func (r *recoverResult) nextStep() string {
	return fmt.Sprintf("start `walferry run` now: it continues at %s", r.Start)
}

// recovering calls run, which publishes rows from the outbox tables, and ends progress. It prints the result, and then the details. If
// file is not "", it appends a line of JSON to that file for each published row.
func recovering(progress *progress, o recovery.Options, file string, run func(recovery.Options) (*recovery.Report, error)) (_ *recoverResult, err error) {
	usualGrowth.apply()
	defer progress.end()
	details := &notes{say: o.Say}
	o.Note = details.add
	if o.DB.Detail != nil {
		o.NoteDetail = details.addFor(o.DB.Detail)
	}
	o.Progress = progress.show
	if file != "" {
		var f *os.File
		// Append, because the report may list rows that an earlier, killed run published. This run does not publish them again.
		f, err = os.OpenFile(file, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			return nil, &usageError{fmt.Errorf("--report: %w", err)}
		}
		lines := json.NewEncoder(f) // unbuffered: each line of JSON is a single write
		o.Sent = func(s recovery.Sent) error { return lines.Encode(s) }
		defer func() { err = errors.Join(err, f.Close()) }()
	}
	r, err := run(o)
	progress.end()
	if err != nil {
		details.flush()
		return nil, err
	}
	printRecovered(o.Say, r, o.DryRun)
	return &recoverResult{o.DB.Database.Name, o.DryRun, r.Candidates, r.Missing, r.Sent, r.Lost, r.Topics, r.Start, details.flush()}, nil
}

func printRecovered(say func(string), r *recovery.Report, dryRun bool) {
	if dryRun {
		say(plural.Sprintf("would publish %d row{|s}; nothing was changed", r.Missing))
		return
	}
	if len(r.Topics) != 1 {
		say(plural.Sprintf("published %d row{|s}", r.Sent))
	}
	for _, topic := range slices.Sorted(maps.Keys(r.Topics)) {
		say(plural.Sprintf("published %d row{|s} to topic %s", r.Topics[topic], topic))
	}
	if r.Sent > 0 {
		say(fmt.Sprintf("the first is %s, the last %s", place(r.First), place(r.Last)))
	}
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
