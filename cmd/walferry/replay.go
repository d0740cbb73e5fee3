package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/mattn/go-isatty"
	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/input"
	"github.com/walferry/walferry/internal/ops/replay"
	"github.com/walferry/walferry/internal/quote"
)

// replayFlags are the flags of `walferry replay`. Some are fields of replay.Options.
type replayFlags struct {
	replay.Options
	fromLSN, fromTime, toLSN, toTime string
	to                               string
	table                            bool
}

func replayCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "replay",
		Short: "Publish events again, from a saved checkpoint, an LSN or a time",
		Long: "Publish events again. They are read from the WAL that the retention slot keeps (retain in the configuration).\n" +
			"The bridge can run meanwhile; its slot and its checkpoint do not change.\n\n" +
			"A range contains complete transactions: --from-lsn <= commit LSN < --to-lsn, or the commit times from --from-time\n" +
			"to --to-time, by Postgres' clock. Without an end, it ends at the last published event. `walferry replay window`\n" +
			"shows what can be replayed; other ranges are rejected.\n\n" +
			"Records go to topics with a prefix, unless --in-place is given. They have the headers walferry-replay-id and\n" +
			"walferry-position. --resume continues an interrupted replay, and repeats its last second.\n\n" +
			"--from-table replays the rows that are still in the outbox tables. It needs no retention slot. Deleted rows,\n" +
			"logical messages, positions and a certain order are missing. With --from, --from-lsn or --from-time it replays\n" +
			"every row since then, and perhaps some earlier ones: it says how exact the start is.",
		Example: "  walferry replay --from-time 45m --dry-run\n" +
			"  walferry replay --from before-deploy --in-place\n" +
			"  walferry replay --from-lsn 16/B374D848 --to-lsn 16/B3800000 --to stdout > events.ndjson\n" +
			"  walferry replay --from-table --from before-deploy --topic-prefix again.",
		Args: noArgs,
	}
	path, name := configFlag(cmd), databaseFlag(cmd)
	var f replayFlags
	flags := cmd.Flags()
	flags.StringVar(&f.fromLSN, "from-lsn", "", "start at the first transaction with a commit LSN >= this `LSN`, or at that of an event's position")
	flags.StringVar(&f.fromTime, "from-time", "", "start at this `time`, such as 2026-11-30T02:15:00Z, or so long ago, such as 45m")
	flags.StringVar(&f.Request.FromName, "from", "", "start at the saved checkpoint with this `name`")
	flags.StringVar(&f.toLSN, "to-lsn", "", "end before this `LSN`")
	flags.StringVar(&f.toTime, "to-time", "", "end at this `time`, written as in --from-time")
	flags.StringVar(&f.to, "to", "kafka", "`broker` or kafka publishes to the configured broker, whichever it is; stdout prints lines of JSON")
	flags.StringVar(&f.Target.Prefix, "topic-prefix", "replay.", "`prefix` for the name of each topic")
	flags.BoolVar(&f.Target.InPlace, "in-place", false, "publish to the original topics")
	flags.BoolVar(&f.DryRun, "dry-run", false, "publish nothing; print the number of events, the first and the last")
	flags.Float64Var(&f.Rate, "rate", 0, "publish at most this number of `events` a second; 0: no limit")
	flags.StringVar(&f.Resume, "resume", "", "continue the interrupted replay with this `ID`")
	flags.BoolVar(&f.table, "from-table", false, "replay the rows that the outbox tables still hold, not the WAL")
	_ = cmd.RegisterFlagCompletionFunc("from", savedNames) // it fails only for an unknown flag
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := f.check(cmd); err != nil {
			return &usageError{err}
		}
		cfg, db, err := chosenOne(*path, *name, needsStateIf(!f.table || f.to != "stdout" || f.Request.FromName != "" || f.Request.FromLSN != 0))
		if err != nil {
			return err
		}
		if err := needsWAL(db, replayRows); err != nil && (!f.table || f.Request.FromName != "" || f.fromLSN != "") {
			return err
		}
		progress := newProgress(db.Name)
		defer progress.end()
		f.DB = progress.options(cfg, db)
		return f.run(cmd.Context(), cmd.OutOrStdout(), progress)
	}
	cmd.AddCommand(windowCommand())
	return cmd
}

// check validates the flags and fills in the replay options that are derived from them.
func (f *replayFlags) check(cmd *cobra.Command) error {
	given := func(names ...string) (n int) {
		for _, name := range names {
			if cmd.Flags().Changed(name) {
				n++
			}
		}
		return n
	}
	if f.to, _ = input.Choice(f.to, "broker", "kafka", "stdout"); f.to == "kafka" {
		f.to = "broker"
	}
	froms := given("from-lsn", "from-time", "from")
	request, target, now := &f.Request, &f.Target, time.Now()
	for _, rule := range []struct {
		broken bool
		text   string
	}{
		{
			f.Resume != "" && given("from-lsn", "from-time", "from", "to-lsn", "to-time", "to", "topic-prefix", "in-place", "dry-run", "from-table") > 0,
			"--resume uses the flags of the interrupted replay: only --rate can be given with it",
		},
		{f.table && given("to-lsn") > 0, "--from-table has no LSNs to end at: use --to-time, which needs track_commit_timestamp"},
		{f.table && froms > 1, "give at most one of --from-lsn, --from-time and --from"},
		{given("from") > 0 && request.FromName == "", "--from needs the name of a saved checkpoint"},
		{given("from-lsn") > 0 && f.fromLSN == "", "--from-lsn needs an LSN such as 16/B374D848"},
		{f.Resume == "" && !f.table && froms != 1, "give one of --from-lsn, --from-time, --from, --from-table and --resume"},
		{given("to-lsn", "to-time") > 1, "give one of --to-lsn and --to-time"},
		{f.to != "broker" && f.to != "stdout", "--to must be broker or stdout"},
		{target.InPlace && given("topic-prefix") > 0, "--in-place and --topic-prefix exclude each other"},
		{target.InPlace && f.to == "stdout", "--in-place and --to stdout exclude each other"},
		{!target.InPlace && target.Prefix == "" && f.to == "broker", "--topic-prefix must not be empty: to publish to the original topics, use --in-place"},
		{f.Rate < 0, "--rate must not be negative"},
	} {
		if rule.broken {
			return errors.New(rule.text)
		}
	}
	var errs [4]error
	from, to := &request.Positions[0], &request.Positions[1]
	*from, errs[0] = lsnFlag("--from-lsn", f.fromLSN)
	*to, errs[1] = lsnFlag("--to-lsn", f.toLSN)
	request.FromLSN, request.ToLSN = from.CommitLSN, to.CommitLSN
	request.FromTime, errs[2] = timeFlag("--from-time", f.fromTime, now)
	request.ToTime, errs[3] = timeFlag("--to-time", f.toTime, now)
	switch err := cmp.Or(errs[:]...); {
	case err != nil:
		return err
	case request.FromTime.After(now):
		return fmt.Errorf("--from-time: %s is in the future", f.fromTime)
	case !request.ToTime.IsZero() && request.ToTime.Before(request.FromTime):
		return errors.New("--to-time is before --from-time")
	}
	if target.InPlace || f.to == "stdout" {
		target.Prefix = ""
	}
	return nil
}

func (f *replayFlags) run(ctx context.Context, stdout io.Writer, progress *progress) error {
	ctx, stop := untilSignalled(ctx)
	defer stop()
	messages := stdout
	if f.to == "stdout" {
		messages = os.Stderr
		if !f.DryRun {
			f.Lines = stdout
		}
	}
	f.Say = progress.say(messages)
	f.Progress = func(events int64, part float64) { progress.showPart("events replayed", events, part) }
	if f.Lines != nil && isatty.IsTerminal(os.Stdout.Fd()) {
		f.Progress = nil // no progress line while the replayed events are printed to the terminal
	}
	replayed := replay.Run
	if f.table {
		replayed = replay.FromTable
	}
	report, err := replayed(ctx, f.Options)
	progress.end()
	if err == nil || report.Events > 0 {
		f.summarize(messages, report, err == nil)
	}
	return err
}

func (f *replayFlags) summarize(w io.Writer, r *replay.Report, complete bool) {
	verb, doubt := "replayed", ""
	switch {
	case f.DryRun:
		verb = "would replay"
	case !complete:
		verb, doubt = "sent", ", of which the last may not have arrived"
	}
	what := english.Plural(int(r.Events), "row", "")
	if !f.table {
		what = english.Plural(int(r.Events), "event", "") + " of " + english.Plural(int(r.Transactions), "transaction", "")
	}
	printf(w, "%s: %s %s%s\n", f.Database.Name, verb, what, doubt)
	for _, topic := range slices.Sorted(maps.Keys(r.Topics)) {
		printf(w, "  %d to %s\n", r.Topics[topic], topic)
	}
	if r.Events > 0 && !f.table {
		printf(w, "  first %s, committed %s\n  last  %s, committed %s\n", r.First.Position, r.First.Committed.UTC().Format(time.RFC3339Nano),
			r.Last.Position, r.Last.Committed.UTC().Format(time.RFC3339Nano))
	}
	if r.Unpublished > 0 {
		printf(w, "  skipped %d events that cannot be published: dead letters, or larger than the current max_record\n", r.Unpublished)
	}
}

func windowCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "window",
		Short: "Show the range that can be replayed, and replays that can be resumed",
		Long: "Show which transactions the retention slot of each database keeps. Use the LSNs with --from-lsn and --from, and\n" +
			"the times with --from-time. The range ends at the last published event.",
		Example: "  walferry replay window\n  walferry replay window --database shop --json",
		Args:    noArgs,
	}
	asJSON := cmd.Flags().Bool("json", false, "print JSON")
	forDatabases(cmd, func(ctx context.Context, o database.DB, out io.Writer, _ string) error {
		w, err := replay.ReadWindow(ctx, o)
		if err != nil {
			return err
		}
		if *asJSON {
			return jsonEncoder(out).Encode(struct {
				Database string `json:"database"`
				*replay.Window
			}{o.Database.Name, w})
		}
		printf(out, "%s: %s (slot %s)\n", o.Database.Name, w, w.Slot)
		for _, s := range w.Interrupted {
			printf(out, "  replay %s, from %s to %s, was interrupted at %s, %s. To continue it: `walferry replay --resume %s`\n",
				s.ID, s.Range.From, s.Range.To, s.Reached, s.Time.Format(time.RFC3339), quote.Word(s.ID))
		}
		return nil
	})
	return cmd
}
