package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/source"
)

func checkpointCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "checkpoint",
		Short: "Show checkpoints, or save one as the start of a replay",
		Long: "A checkpoint is the position in the WAL up to which all events are published. walferry stores it in the broker, or in state.store. " +
			"Polling has no checkpoints.",
		Example: "  walferry checkpoint save before-deploy\n" +
			"  walferry checkpoint list",
		Args: noArgs, RunE: help,
	})
	cmd.add(checkpointListCommand(p), checkpointShowCommand(p), checkpointSaveCommand(p), checkpointForgetCommand(p))
	return cmd
}

func checkpointListCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "list",
		Short: "List past and saved checkpoints",
		Long: "List the saved checkpoints, the oldest first, and whether the WAL or only the table can replay each.\n\n" +
			"Then list the LSN that each database had reached in the past: for every minute of the last two hours, and every " +
			"ten minutes of the week before. `walferry replay window` shows which of those can be replayed.",
		Example: "  walferry checkpoint list\n" +
			"  walferry checkpoint list --database shop --json",
		Args: noArgs,
	})
	out := jsonLinesFlag[*replay.Positions](cmd, "database")
	onCheckpoints(cmd, func(ctx context.Context, db database.DB, w io.Writer, _ string) error {
		p, err := replay.ReadPositions(ctx, db)
		if err != nil {
			return err
		}
		if err := replay.FindReach(ctx, db, p.Saved); err != nil {
			printf(textErr(cmd), "%s: warning: Postgres has not told which WAL it keeps: %v\n", db.Database.Name, err)
		}
		if out.on {
			return out.line(p)
		}
		return printPositions(w, p)
	})
	return cmd
}

func printPositions(out io.Writer, p *replay.Positions) error {
	w := tabwriter.NewWriter(out, 0, 4, 2, ' ', 0)
	printf(w, "%s\n", p.Database)
	oldestFirst := func(a, b replay.Saved) int { return a.Checkpoint.Time.Compare(b.Checkpoint.Time) }
	for _, s := range slices.SortedStableFunc(slices.Values(p.Saved), oldestFirst) {
		printf(w, "  %s\t%s\t%s\t%s\n", s.Checkpoint.Time.UTC().Format(time.RFC3339), s.Checkpoint.Pos, s.Name, reachOf(s))
	}
	for _, e := range p.Index {
		printf(w, "  %s\t%s\t\n", e.Time.UTC().Format(time.RFC3339), e.Pos)
	}
	return w.Flush()
}

// reachOf says from what a saved checkpoint can be replayed.
func reachOf(s replay.Saved) string {
	switch {
	case s.Reach == replay.OnlyInTable:
		return "table only"
	case s.Reach != replay.InWAL:
		return "unknown"
	case s.Room == nil:
		return "WAL"
	case *s.Room == 0:
		return "WAL, about to expire"
	}
	return "WAL, " + roomText(*s.Room) + " left"
}

// namedCheckpoint is the result of `walferry checkpoint show` and `save`.
type namedCheckpoint struct {
	Database   string                 `json:"database"`
	Name       string                 `json:"name,omitempty"`
	Checkpoint *checkpoint.Checkpoint `json:"checkpoint"`
}

func checkpointShowCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "show",
		Short: "Show the current checkpoint",
		Long: "Print the current checkpoint of each database as JSON: its LSN, the server's identity and timeline, and the time at which it was " +
			"written.",
		Example: "  walferry checkpoint show --database shop",
		Args:    noArgs,
	})
	jsonFlag[namedCheckpoint](cmd)
	cmd.Flag("json").Usage = "the default: print a JSON object for each database"
	onCheckpoints(cmd, func(ctx context.Context, db database.DB, _ io.Writer, _ string) error {
		p, err := replay.ReadPositions(ctx, db)
		if err != nil {
			return err
		}
		return printJSON(cmd.OutOrStdout(), namedCheckpoint{Database: p.Database, Checkpoint: p.Current})
	})
	return cmd
}

func checkpointSaveCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "save NAME",
		Short: "Save the current checkpoint under a name",
		Long: "Save the current checkpoint of each database, so that `walferry replay --from NAME` can start there. A saved checkpoint keeps no WAL. " +
			"It can be replayed only as long as retain keeps that.\n\n" +
			"NAME has 1 to 63 characters: lowercase letters, digits, underscores, dots and hyphens.",
		Example: "  walferry checkpoint save before-deploy\n" +
			"  walferry checkpoint save before-deploy --replace",
		Args: oneName,
	})
	replace := cmd.Flags().Bool("replace", false, "replace the checkpoint if the name exists")
	out := jsonLinesFlag[namedCheckpoint](cmd, "database")
	onCheckpoints(cmd, func(ctx context.Context, db database.DB, w io.Writer, name string) error {
		if err := checkFile(ctx, cmd, db.File, db.Database, fileUse{requires: database.OwnValuesIfKnown}); err != nil {
			return err
		}
		if source.IsGapName(name) {
			return &usageError{fmt.Errorf("a name like %q marks an accepted gap, which stops pruning: choose another name", name)}
		}
		c, err := replay.Save(ctx, db, name, *replace)
		if err != nil {
			return err
		}
		printf(w, "%s: saved %s as %s\n", db.Database.Name, c.Pos, name)
		if db.Database.RetentionSlot() == "" {
			printf(w, "%s: warning: Postgres does not keep the WAL after it, so only rows can be replayed: `walferry replay --from-table --from %s`. "+
				"Set retain.max_bytes, run `walferry init` and `walferry reload`, and then save the checkpoint again with --replace to replay all events\n",
				db.Database.Name, name)
		} else {
			sayTo(textErr(cmd), db.Database.Name)(prospectOf(ctx, db, replay.Saved{Name: name, Checkpoint: c}))
		}
		return out.line(namedCheckpoint{db.Database.Name, name, c})
	})
	return cmd
}

// prospectOf says for how long a checkpoint that was just saved can be replayed from the WAL.
func prospectOf(ctx context.Context, db database.DB, s replay.Saved) string {
	found := []replay.Saved{s}
	err := replay.FindReach(ctx, db, found)
	s = found[0]

	limits := db.Database.Retain
	fromTable := "`walferry replay --from-table --from " + quote.Word(s.Name) + "` sends the rows that the outbox tables still hold"
	switch {
	case err != nil:
		return fmt.Sprintf("warning: it is not known for how long you can replay from here, because Postgres has not told which WAL it keeps: %v", err)
	case s.Reach == replay.OnlyInTable:
		return "warning: the retention slot does not have the WAL after it. " + fromTable
	case s.Room == nil:
		return "you can replay from here for " + plural.Duration(limits.MaxAge)
	case *s.Room == 0:
		return "warning: no room is left for the WAL after it, because walferry is further behind than the WAL that is kept for replays. " +
			"That WAL goes as soon as walferry catches up, unless you raise retain.max_bytes first. Afterwards, " + fromTable
	}

	size := roomText(*s.Room) + " of WAL"
	if limits.MaxAge == 0 {
		return "you can replay from here for the next " + size
	}
	return "you can replay from here for " + plural.Duration(limits.MaxAge) + " or the next " + size + ", whichever ends first"
}

// roomText rounds to whole mebibytes, so that a nearly unused limit of 1 GiB does not read 1024 MiB.
func roomText(bytes int64) string {
	if bytes > humanize.MiByte {
		bytes = (bytes + humanize.MiByte/2) / humanize.MiByte * humanize.MiByte
	}
	return humanize.IBytes(uint64(bytes))
}

func checkpointForgetCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:     "forget NAME",
		Short:   "Delete a saved checkpoint",
		Example: "  walferry checkpoint forget before-deploy",
		Args:    oneName, ValidArgsFunction: p.savedNames,
	})
	type forgotten struct {
		Database string `json:"database"`
		Name     string `json:"name"`
	}
	out := jsonLinesFlag[forgotten](cmd, "database")
	onCheckpoints(cmd, func(ctx context.Context, db database.DB, w io.Writer, name string) error {
		if err := checkFile(ctx, cmd, db.File, db.Database, fileUse{requires: database.OwnValuesIfKnown}); err != nil {
			return err
		}
		err := replay.Forget(ctx, db, name)
		if errors.Is(err, commands.ErrNotSaved) && source.IsGapName(name) { // scripts forget a gap after its repair
			printf(w, "%s: no gap is open as %s; a repair may have closed it\n", db.Database.Name, name)
			return out.line(forgotten{db.Database.Name, name})
		}
		if err == nil {
			printf(w, "%s: deleted checkpoint %s\n", db.Database.Name, name)
			if source.IsGapName(name) {
				printf(textErr(cmd), "%s: warning: it marked an open gap, whose events may never have been published. "+
					"`walferry repair` publishes the rows that may be missing. "+
					"Only if you have verified that none is missing, run `walferry settle --assume-delivered` instead\n", db.Database.Name)
			}
			err = out.line(forgotten{db.Database.Name, name})
		}
		return err
	})
	return cmd
}

// oneName checks the argument of commands that take the name of a saved checkpoint.
func oneName(cmd *cobra.Command, args []string) error {
	if err := oneArg(cmd, args); err != nil {
		return err
	}
	if !config.IsName(args[0]) {
		return &usageError{fmt.Errorf("%q is not a name: it must be 1 to 63 of a-z, 0-9, _, . and -", args[0])}
	}
	return nil
}

// onCheckpoints completes a command about checkpoints. It calls do for each chosen database, but leaves out those that are polled. arg is the
// command's positional argument, if it has one.
func onCheckpoints(cmd *command, do func(ctx context.Context, db database.DB, w io.Writer, arg string) error) {
	if cmd.Flag("database") == nil {
		choiceFlags(cmd)
	}
	timeout := timeoutFlag(cmd, time.Minute)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		cfg, databases, err := chosen(cmd, needsState)
		if err != nil {
			return err
		}
		someStream := slices.ContainsFunc(databases, hasLSNs)
		return forEach(cmd, databases, *timeout, func(ctx context.Context, db config.Database) error {
			switch refused := needsWAL(db, noCheckpoints); {
			case refused == nil:
				return do(ctx, cmd.open(cfg, db), textOut(cmd), strings.Join(args, ""))
			case someStream:
				printf(textErr(cmd), "left out: %v\n", refused)
				return nil
			default:
				return refused
			}
		})
	}
}
