package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/input"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
)

// replayFlags are the flags of `walferry replay`. Some are fields of replay.Options.
type replayFlags struct {
	replay.Options
	from, since, until string
	to                 string
	selection          replay.Selection
	key                func(config.Database) []byte
	json               *jsonOutput[replayResult]
}

func replayCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "replay",
		Short: "Publish past events again, from a saved LSN or by time or key",
		Long: "Publish past events again, while walferry keeps running. They go to topics with a prefix, or with --in-place to their original topics. " +
			"The records get the header walferry-replay-id. If events were never delivered, use `walferry repair` instead.\n\n" +
			"A range begins at --from or --since, and ends at --until or at the last published event. Times are those of commits. " +
			"The events are read from the WAL that the option retain keeps, and `walferry replay window` shows how far back that reaches. " +
			"If the replay is interrupted, --resume continues it at the same rate.\n\n" +
			"The replay covers all databases, or those that --database names. In place, several must be named, if only by '*'. " +
			"All are checked before the first record, and then take turns.\n\n" +
			"In place, a key can end with an old value. --pause prevents that: it pauses each database during its turn, and replays up to where " +
			"walferry has stopped. If the replay fails after its first record, the pause stays, and `walferry status` names the ways on.\n\n" +
			"With --from-table, and for a database that is polled, the rows that are still in the outbox tables are read instead. Deleted rows and " +
			"logical messages are missing, and the range and the order may be approximate. If nothing bounds the start, --in-place is refused. " +
			"The command says beforehand what may be missing or extra, also with --dry-run.\n\n" +
			"--key, --id, --topic and --table select events; an event must match all of them. Only --id and --topic take several values. Without a start, they imply --from-table. The exit " +
			"code is 1 if nothing matches, or if an id is missing or occurs in several tables.",
		Example: "  walferry replay --from before-deploy --in-place --pause --database '*'\n" +
			"  walferry replay --since 45m --until 15m --dry-run\n" +
			"  walferry replay --key 42 --topic outbox.event.order --in-place\n" +
			"  walferry replay --from 0/15A1DB3 --to stdout > events.ndjson",
		Args: noArgs,
	})
	choicesFlags(cmd)
	var f replayFlags
	f.register(cmd)
	timeout := timeoutFlag(cmd, 0)
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := f.check(cmd); err != nil {
			return &usageError{err}
		}
		cfg, databases, err := chosen(cmd, needsNothing)
		if err != nil {
			return err
		}
		if f.Target.InPlace && len(databases) > 1 && len(chosenNames(cmd)) == 0 {
			return &usageError{fmt.Errorf("the configuration has %d databases, and --in-place reaches their live consumers: "+
				"choose one with --database, or all with --database '*'", len(databases))}
		}

		ctx, stop := within(cmd, *timeout)
		defer stop()
		return f.run(ctx, cmd, cfg, databases)
	}
	cmd.add(windowCommand(p))
	return cmd
}

func (f *replayFlags) register(cmd *command) {
	flags := cmd.Flags()
	flags.StringVar(&f.from, "from", "", "start at this `place`: a saved name, a commit LSN, or the position of an event")
	flags.StringVar(&f.since, "since", "", "start at this "+timeUsage)
	flags.StringVar(&f.until, "until", "", "end at this `place`: a time as in --since, or else as in --from")
	aliasFlag(cmd, "from-lsn", "from")
	aliasFlag(cmd, "from-time", "since")
	aliasFlag(cmd, "to-lsn", "until")
	aliasFlag(cmd, "to-time", "until")
	flags.StringVar(&f.to, "to", "kafka", "`destination`: stdout for lines of JSON, or broker; kafka means the configured broker too")
	flags.StringVar(&f.Target.Prefix, "topic-prefix", "replay.", "`prefix` for the name of each topic")
	flags.BoolVar(&f.Target.InPlace, "in-place", false, "publish to the original topics")
	flags.BoolVar(&f.Pause, "pause", false, "with --in-place: pause walferry meanwhile, so that each key ends with its newest event")
	flags.BoolVar(&f.DryRun, "dry-run", false, "publish nothing: check the permissions, and count the events")
	flags.Float64Var(&f.Rate, "rate", 0, "publish at most this number of `events` a second; 0: no limit")
	flags.StringVar(&f.Resume, "resume", "", "continue the interrupted replay with this `ID`")
	flags.BoolVar(&f.Rows, "from-table", false, "replay the rows that the outbox tables still hold, not the WAL")
	_ = cmd.RegisterFlagCompletionFunc("from", cmd.savedNames) // it fails only for an unknown flag
	_ = cmd.RegisterFlagCompletionFunc("until", cmd.savedNames)
	flags.StringArrayVar(&f.selection.IDs, "id", nil, "only the event with this `id`; may be repeated")
	flags.StringSliceVar(&f.selection.Topics, "topic", nil, "only events of these `topics`; * stands for any text")
	flags.StringVar(&f.selection.Table, "table", "", "only rows of this outbox `table`")
	f.key = keyFlag(cmd, "only events with this `key`")
	f.json = jsonFlag[replayResult](cmd)
	cmd.Flag("json").Usage = "print an object of JSON for each database"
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
	froms := count("from", "since")
	target, selection := &f.Target, &f.selection
	if count("id", "key", "topic", "table") > 0 {
		f.Selection, f.Rows = selection, f.Rows || froms == 0
	}
	for _, rule := range []struct {
		broken bool
		text   string
	}{
		{
			f.Resume != "" && (f.Selection != nil || froms+count("until", "to", "topic-prefix", "in-place", "pause", "dry-run", "from-table") > 0),
			"--resume uses the flags of the interrupted replay: it takes no range, selection, destination or --pause",
		},
		{froms > 1, "give only one of --from and --since"},
		{count("from") > 0 && f.from == "", given(cmd, "from") + " needs a saved name, or an LSN such as 16/B374D848"},
		{count("since") > 0 && f.since == "", "--since needs a time such as 45m"},
		{
			f.Resume == "" && !f.Rows && froms == 0,
			"give one of --from, --since, --from-table and --resume, or select events with --key, --id or --topic",
		},
		{f.to != "broker" && f.to != "stdout", "--to must be broker or stdout; a range ends with --until"},
		{target.InPlace && count("topic-prefix") > 0, "--in-place and --topic-prefix exclude each other"},
		{target.InPlace && f.to == "stdout", "--in-place and --to stdout exclude each other"},
		{!target.InPlace && target.Prefix == "" && f.to == "broker", "--topic-prefix must not be empty: to publish to the original topics, use --in-place"},
		{f.Pause && !target.InPlace, "--pause needs --in-place: no other replay is among live events"},
		{f.Pause && f.until != "", "--pause takes no " + given(cmd, "until") + ": the replay must reach the newest event of each key"},
		{f.Pause && count("id") > 0, "--pause takes no --id, which leaves out the later events of its key: use --key"},
		{slices.Contains(selection.IDs, "") || slices.ContainsFunc(selection.IDs, input.HasPassword), "--id needs the id of an event"},
		{count("topic") > 0 && len(selection.Topics) == 0, "--topic needs the name of a topic"},
		{count("table") > 0 && selection.Table == "", "--table needs the name of an outbox table"},
		{f.json.on && f.to == "stdout" && !f.DryRun, "--json and --to stdout both write to standard output"},
		{f.Rate < 0, "--rate must not be negative"},
		{math.IsNaN(f.Rate) || math.IsInf(f.Rate, 0), "--rate must be a number; 0 means no limit"},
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
	return f.parseRange(cmd)
}

// parseRange fills in the request.
func (f *replayFlags) parseRange(cmd *command) error {
	since, until := given(cmd, "since"), given(cmd, "until")
	now := time.Now()
	start, startErr := placeFlag(given(cmd, "from"), f.from, now)
	startTime, sinceErr := timeFlag(since, f.since, now)
	end, endErr := placeFlag(until, f.until, now)
	switch err := cmp.Or(startErr, sinceErr, endErr); {
	case err != nil:
		return err
	case startTime.After(now):
		return fmt.Errorf("%s: %s is in the future", since, f.since)
	case !end.time.IsZero() && end.time.Before(startTime):
		return fmt.Errorf("%s is before %s", until, since)
	}

	f.Request = replay.Request{
		Positions: [2]event.Position{start.position, end.position},
		FromLSN:   start.position.CommitLSN, FromName: start.name, FromTime: startTime,
		ToLSN: end.position.CommitLSN, ToName: end.name, ToTime: end.time,
	}
	if !startTime.IsZero() {
		f.Request.Ago = now.Sub(startTime)
	}
	return nil
}

// rangeEnd is one end of a range. At most one field is set.
type rangeEnd struct {
	time     time.Time
	position event.Position
	name     string
}

// placeFlag tells the value of --from or --until by its form. A name such as 2h looks like a time,
// and is one for --until. The other spellings of these flags take only what their names say.
func placeFlag(flag, text string, now time.Time) (end rangeEnd, err error) {
	at, isLSN := input.LSN(text)
	_, timeErr := input.Time(text, now)
	switch {
	case text == "":
	case flag == "--from-lsn", flag == "--to-lsn":
		end.position, err = lsnFlag(flag, text)
	case flag == "--to-time", flag == "--until" && timeErr == nil:
		end.time, err = timeFlag(flag, text, now)
	case isLSN:
		end.position = at
	case config.IsName(text):
		end.name = text
	case flag == "--until":
		err = fmt.Errorf("--until: %s is no saved name, LSN or position, and %w", shown(text), timeErr)
	default:
		err = fmt.Errorf("--from: %s is not a saved name, an LSN such as 16/B374D848, or the position of an event; a time needs --since", shown(text))
	}
	return end, err
}

func (f *replayFlags) run(ctx context.Context, cmd *command, cfg *config.Config, databases []config.Database) error {
	progress := newProgress(databases[0].Name)
	defer progress.end()
	out := &replayOutput{cmd: cmd, json: f.json, progress: progress, several: len(databases) > 1, details: map[string]*notes{}}

	cluster := replay.Cluster{Begin: out.begin, End: out.end}
	for _, db := range databases {
		entry := replay.Entry{Options: f.optionsFor(cmd, db, out.several)}
		entry.DB = cmd.openLogging(progress.stderr(), cfg, db)
		entry.Unable = f.admit(ctx, cmd, cfg, &entry.Options)
		if entry.Unable != nil && out.several {
			entry.Unable = &databaseError{database: db.Name, err: entry.Unable}
		}
		out.connect(&entry.Options)
		cluster.Entries = append(cluster.Entries, entry)
	}
	return cluster.Run(ctx)
}

// optionsFor returns the options of one entry, without its database.
func (f *replayFlags) optionsFor(cmd *command, db config.Database, several bool) replay.Options {
	o := f.Options
	o.Rows = f.Rows || !hasLSNs(db)
	if f.to == "stdout" {
		o.Lines = cmd.OutOrStdout()
	}
	if key := f.key(db); key != nil { // the entries may differ in whether keys are bytes
		o.Selection = new(f.selection)
		o.Selection.SetKey(key)
	}

	entry := ""
	if several {
		entry = db.Name
	}
	o.Command = func(c replay.Correction) string { return correctedReplay(cmd, c, entry) }
	return o
}

// admit fails if the configuration of an entry does not allow the replay. It sets o.File.
func (f *replayFlags) admit(ctx context.Context, cmd *command, cfg *config.Config, o *replay.Options) (err error) {
	db := o.DB.Database
	if len(cfg.Databases) > 1 {
		defer cmd.advisor.turnTo(cmd.advisor.turnTo(db.Name))
		defer cmd.entries.CloseIdle()
	}

	usesState := !o.Rows || o.Lines == nil || f.Request.NeedsCheckpoints()
	if _, err := needsStateIf(usesState).check(cfg, []config.Database{db}); err != nil {
		return err
	}
	if err := needsWAL(db, replayRows); err != nil && f.Request.NeedsCheckpoints() {
		return err
	}
	if o.Lines != nil {
		return nil
	}

	use := fileUse{requires: database.AnyFile}
	if f.Pause {
		use.requires = database.OwnValuesIfKnown
	}
	o.File, err = checkedFile(ctx, cmd, cfg, db, use)
	return err
}
