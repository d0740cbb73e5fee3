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
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/input"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/lib/quote"
)

// replayFlags are the flags of `walferry replay`. Some are fields of replay.Options.
type replayFlags struct {
	replay.Options
	fromLSN, fromTime, toLSN, toTime string
	to                               string
	table                            bool
	selection                        replay.Selection
	key                              func(config.Database) []byte
	json                             *jsonOutput[replayResult]
}

func replayCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "replay",
		Short: "Publish past events again, from a saved LSN or by time or key",
		Long: "Publish past events again, while walferry keeps running. They go to topics with a prefix, or with --in-place to their original topics. " +
			"The records get the header walferry-replay-id.\n\n" +
			"A replay repeats events that were delivered. If events are missing, use `walferry repair`.\n\n" +
			"With a start (--since, --from or --from-lsn), events are read from the WAL that the option retain keeps. `walferry replay window` shows " +
			"how far back that reaches. A range outside it is refused, with the command for the nearest one. " +
			"Without an end, the replay stops at the last published event. If it is interrupted, --resume continues it at the same rate.\n\n" +
			"With --from-table, the rows that are still in the outbox tables are read instead. Deleted rows and logical messages are missing, and " +
			"the order may be approximate. Where no checkpoint or commit time bounds the range, the age of a row does, from one hour before the " +
			"start. If nothing bounds the start, --in-place is refused.\n\n" +
			"--since and --until refer to when events were committed, not published. Before it publishes a range, the command says what may be " +
			"missing or extra. --dry-run gives the same warnings.\n\n" +
			"--key, --id, --topic and --table select events; an event must match all of them. Only --id and --topic take several values. Without a start, they imply --from-table. The exit " +
			"code is 1 if nothing matches, or if an id is missing or occurs in several tables.",
		Example: "  walferry replay --key 42 --topic outbox.event.order --in-place\n" +
			"  walferry replay --since 45m --dry-run\n" +
			"  walferry replay --from before-deploy --in-place\n" +
			"  walferry replay --from-lsn 0/15A1DB3 --to stdout > events.ndjson",
		Args: noArgs,
	})
	choiceFlags(cmd)
	var f replayFlags
	f.register(cmd)
	timeout := timeoutFlag(cmd, 0)
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := f.check(cmd); err != nil {
			return &usageError{err}
		}
		cfg, db, err := chosenOne(cmd, needsStateIf(!f.table || f.to != "stdout" || f.Request.FromName != "" || f.Request.FromLSN != 0))
		if err != nil {
			return err
		}
		if err := needsWAL(db, replayRows); err != nil && (!f.table || f.Request.FromName != "" || f.fromLSN != "") {
			return err
		}
		progress := newProgress(db.Name)
		defer progress.end()
		f.DB = cmd.openLogging(progress.stderr(), cfg, db)
		f.Command = func(c replay.Correction) string { return correctedReplay(cmd, c) }
		if key := f.key(db); key != nil {
			f.selection.SetKey(key)
		}
		ctx, stop := within(cmd, *timeout)
		defer stop()
		if f.to != "stdout" {
			if f.File, err = checkedFile(ctx, cmd, cfg, db, fileUse{requires: database.AnyFile}); err != nil {
				return err
			}
		}
		return f.run(ctx, cmd, progress)
	}
	cmd.add(windowCommand(p))
	return cmd
}

func (f *replayFlags) register(cmd *command) {
	flags := cmd.Flags()
	flags.StringVar(&f.fromLSN, "from-lsn", "", "start at this commit `LSN`, or at the position of an event")
	flags.StringVar(&f.fromTime, "since", "", "start at this "+timeUsage)
	flags.StringVar(&f.Request.FromName, "from", "", "start at the saved checkpoint with this `name`")
	flags.StringVar(&f.toLSN, "to-lsn", "", "end before this `LSN`")
	flags.StringVar(&f.toTime, "until", "", "end at this `time`, written as in --since")
	aliasFlag(cmd, "from-time", "since")
	aliasFlag(cmd, "to-time", "until")
	flags.StringVar(&f.to, "to", "kafka", "`destination`: stdout for lines of JSON, or broker; kafka means the configured broker too")
	flags.StringVar(&f.Target.Prefix, "topic-prefix", "replay.", "`prefix` for the name of each topic")
	flags.BoolVar(&f.Target.InPlace, "in-place", false, "publish to the original topics")
	flags.BoolVar(&f.DryRun, "dry-run", false, "publish nothing: check the permissions, and count the events")
	flags.Float64Var(&f.Rate, "rate", 0, "publish at most this number of `events` a second; 0: no limit")
	flags.StringVar(&f.Resume, "resume", "", "continue the interrupted replay with this `ID`")
	flags.BoolVar(&f.table, "from-table", false, "replay the rows that the outbox tables still hold, not the WAL")
	_ = cmd.RegisterFlagCompletionFunc("from", cmd.savedNames) // it fails only for an unknown flag
	flags.StringArrayVar(&f.selection.IDs, "id", nil, "only the event with this `id`; may be repeated")
	flags.StringSliceVar(&f.selection.Topics, "topic", nil, "only events of these `topics`; * stands for any text")
	flags.StringVar(&f.selection.Table, "table", "", "only rows of this outbox `table`")
	f.key, f.json = keyFlag(cmd, "only events with this `key`"), jsonFlag[replayResult](cmd)
}

// check validates the flags and fills in the replay options that are derived from them.
func (f *replayFlags) check(cmd *command) error {
	count := func(names ...string) (n int) {
		for _, name := range names {
			if given(cmd, name) != "" {
				n++
			}
		}
		return n
	}
	if f.to, _ = input.Choice(f.to, "broker", "kafka", "stdout"); f.to == "kafka" {
		f.to = "broker"
	}
	f.RateGiven = count("rate") > 0
	froms := count("from-lsn", "since", "from")
	request, target, selection := &f.Request, &f.Target, &f.selection
	if count("id", "key", "topic", "table") > 0 {
		f.Selection, f.table = selection, f.table || froms == 0
	}
	for _, rule := range []struct {
		broken bool
		text   string
	}{
		{
			f.Resume != "" && (f.Selection != nil || froms+count("to-lsn", "until", "to", "topic-prefix", "in-place", "dry-run", "from-table") > 0),
			"--resume uses the flags of the interrupted replay: it takes no range, selection or destination",
		},
		{f.table && count("to-lsn") > 0, "--from-table has no LSNs to end at: use --until"},
		{froms > 1, "give at most one of --from-lsn, --since and --from"},
		{count("from") > 0 && request.FromName == "", "--from needs the name of a saved checkpoint"},
		{count("since") > 0 && f.fromTime == "", "--since needs a time such as 45m"},
		{count("from-lsn") > 0 && f.fromLSN == "", "--from-lsn needs an LSN such as 16/B374D848"},
		{
			f.Resume == "" && !f.table && froms == 0,
			"give one of --from-lsn, --since, --from, --from-table and --resume, or select events with --key, --id or --topic",
		},
		{count("to-lsn", "until") > 1, "give one of --to-lsn and --until"},
		{f.to != "broker" && f.to != "stdout", "--to must be broker or stdout"},
		{target.InPlace && count("topic-prefix") > 0, "--in-place and --topic-prefix exclude each other"},
		{target.InPlace && f.to == "stdout", "--in-place and --to stdout exclude each other"},
		{!target.InPlace && target.Prefix == "" && f.to == "broker", "--topic-prefix must not be empty: to publish to the original topics, use --in-place"},
		{slices.Contains(selection.IDs, "") || slices.ContainsFunc(selection.IDs, input.HasPassword), "--id needs the id of an event"},
		{count("topic") > 0 && len(selection.Topics) == 0, "--topic needs the name of a topic"},
		{count("table") > 0 && selection.Table == "", "--table needs the name of an outbox table"},
		{f.json.on && f.to == "stdout" && !f.DryRun, "--json and --to stdout both write to standard output"},
		{f.Rate < 0, "--rate must not be negative"},
	} {
		if rule.broken {
			return errors.New(rule.text)
		}
	}
	if selection.Table != "" {
		schema, table, _ := input.Table(selection.Table) // a pattern may match a name with a dot
		selection.Table = schema + "." + table
	}
	if target.InPlace || f.to == "stdout" {
		target.Prefix = ""
	}
	return f.parseRange(given(cmd, "since"), given(cmd, "until"))
}

// parseRange fills in the LSNs and times of the request. since and until are the names that the user has chosen for these flags.
func (f *replayFlags) parseRange(since, until string) error {
	request, now := &f.Request, time.Now()
	var errs [4]error
	from, to := &request.Positions[0], &request.Positions[1]
	*from, errs[0] = lsnFlag("--from-lsn", f.fromLSN)
	*to, errs[1] = lsnFlag("--to-lsn", f.toLSN)
	request.FromLSN, request.ToLSN = from.CommitLSN, to.CommitLSN
	request.FromTime, errs[2] = timeFlag(since, f.fromTime, now)
	request.ToTime, errs[3] = timeFlag(until, f.toTime, now)
	switch err := cmp.Or(errs[:]...); {
	case err != nil:
		return err
	case request.FromTime.After(now):
		return fmt.Errorf("%s: %s is in the future", since, f.fromTime)
	case !request.ToTime.IsZero() && request.ToTime.Before(request.FromTime):
		return fmt.Errorf("%s is before %s", until, since)
	}
	return nil
}

func (f *replayFlags) run(ctx context.Context, cmd *command, progress *progress) error {
	messages := textOut(cmd)
	if f.to == "stdout" {
		messages = textErr(cmd)
		f.Lines = cmd.OutOrStdout()
	}
	details := &notes{say: progress.say(messages)}
	f.Say, f.Note = details.say, details.add
	f.Progress = func(events int64, part float64) { progress.showPart("events replayed", events, part) }
	if f.Lines != nil && isTerminal(os.Stdout) {
		f.Progress = nil // no progress line while the replayed events are printed to the terminal
	}
	replayed := replay.Run
	if f.table {
		replayed = replay.FromTable
	}
	report, err := replayed(ctx, f.Options)
	progress.end()
	if err == nil || report.Events > 0 {
		f.summarize(messages, report, report.Complete)
	}
	result := replayResult{
		Database: f.DB.Database.Name, ID: report.ID, DryRun: f.DryRun, Complete: report.Complete,
		Events: report.Events, Skipped: report.Unpublished, Topics: report.Topics,
		Notes:    slices.Concat(report.Bounds, details.flush()),
		Warnings: slices.Concat(f.fileWarnings(), report.Warnings),
	}
	for _, text := range report.Warnings { // for programs that know only the notes
		result.Notes = append(result.Notes, "warning: "+text)
	}
	if report.ID == "" { // it has not begun
		return err
	}
	return cmp.Or(err, f.json.print(result))
}

func (f *replayFlags) fileWarnings() (texts []string) {
	if f.File == nil {
		return nil
	}
	for _, line := range f.File.Warnings() {
		texts = append(texts, strings.TrimPrefix(line, "warning: "))
	}
	return texts
}

type replayResult struct {
	Database string           `json:"database"`
	ID       string           `json:"replay_id"`
	DryRun   bool             `json:"dry_run"`
	Complete bool             `json:"complete"`
	Events   int64            `json:"events"`
	Skipped  int64            `json:"skipped"`
	Topics   map[string]int64 `json:"topics"`
	Notes    []string         `json:"notes,omitempty"`
	Warnings []string         `json:"warnings,omitempty"` // what may be missing or extra, and other warnings
}

func (f *replayFlags) summarize(w io.Writer, r *replay.Report, complete bool) {
	verb, doubt := "replayed", ""
	switch {
	case f.DryRun:
		verb = "would replay"
	case !complete:
		verb, doubt = "sent", ", but the replay is incomplete, so some or all may not have arrived"
	}
	what := english.Plural(int(r.Events), "row", "")
	if !f.table {
		what = english.Plural(int(r.Events), "event", "") + " of " + english.Plural(int(r.Transactions), "transaction", "")
	}
	printf(w, "%s: %s %s%s\n", f.DB.Database.Name, verb, what, doubt)
	where := "to"
	if f.to == "stdout" {
		where = "to standard output, not to"
	}
	for _, topic := range slices.Sorted(maps.Keys(r.Topics)) {
		printf(w, "  %d %s %s\n", r.Topics[topic], where, topic)
	}
	if r.Events > 0 && !f.table {
		printf(w, "  first %s, committed %s\n  last  %s, committed %s\n", r.First.Position, r.First.Committed.UTC().Format(time.RFC3339Nano),
			r.Last.Position, r.Last.Committed.UTC().Format(time.RFC3339Nano))
	}
	if r.Unpublished > 0 {
		printf(w, "  skipped %s that cannot be published: dead letters, or larger than the current max_record\n", plural.Sprintf("%d event{|s}", r.Unpublished))
	}
}

func windowCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "window",
		Short: "Show what can be replayed or resumed",
		Long: "Show the range of LSNs and commit times that the retention slot of each database keeps, and the warnings that a replay of it would give. " +
			"List the replays that are running or interrupted.",
		Example: "  walferry replay window\n" +
			"  walferry replay window --database shop --json",
		Args: noArgs,
	})
	type window struct {
		Database string `json:"database"`
		*replay.Window
	}
	result := jsonLinesFlag[window](cmd, "database")
	onCheckpoints(cmd, func(ctx context.Context, db database.DB, out io.Writer, _ string) error {
		w, err := replay.ReadWindow(ctx, db)
		if err != nil {
			return err
		}
		if result.on {
			return result.line(window{db.Database.Name, w})
		}
		printf(out, "%s: %s (slot %s)\n", db.Database.Name, w, w.Slot)
		for _, text := range w.Warnings {
			printf(out, "  warning: %s\n", text)
		}
		for _, s := range w.Interrupted {
			if s.Running {
				printf(out, "  replay %s, from %s to %s, is running, and has reached %s\n", s.ID, s.Range.From, s.Range.To, s.Reached)
				continue
			}
			printf(out, "  replay %s, from %s to %s, was interrupted at %s, %s. To continue it: `walferry replay --resume %s`\n",
				s.ID, s.Range.From, s.Range.To, s.Reached, s.Time.Format(time.RFC3339), quote.Word(s.ID))
		}
		return nil
	})
	return cmd
}
