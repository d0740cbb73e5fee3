package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/ops/replay"
	"github.com/walferry/walferry/internal/quote"
)

func checkpointCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "checkpoint", Short: "Show checkpoints, and save one under a name for a replay",
		Example: "  walferry checkpoint save before-deploy\n  walferry checkpoint list\n  walferry checkpoint show", Args: noArgs, RunE: help,
	}
	cmd.AddCommand(checkpointListCommand(), checkpointShowCommand(), checkpointSaveCommand(), checkpointForgetCommand())
	return cmd
}

func checkpointListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the LSN that was reached at each time, and the saved checkpoints",
		Long: "List the LSN that each database had reached, for every minute of the last two hours and every ten minutes of the\n" +
			"week before. Also list the saved checkpoints. It needs only the broker or state.store. `walferry replay window` shows what can be\n" +
			"replayed.",
		Example: "  walferry checkpoint list\n  walferry checkpoint list --database shop --json",
		Args:    noArgs,
	}
	asJSON := cmd.Flags().Bool("json", false, "print JSON")
	forDatabases(cmd, func(ctx context.Context, o database.DB, w io.Writer, _ string) error {
		p, err := replay.ReadPositions(ctx, o)
		if err != nil {
			return err
		}
		if *asJSON {
			return jsonEncoder(w).Encode(p)
		}
		return printPositions(w, p)
	})
	return cmd
}

func printPositions(out io.Writer, p *replay.Positions) error {
	w := tabwriter.NewWriter(out, 0, 4, 2, ' ', 0)
	printf(w, "%s\n", p.Database)
	for _, e := range p.Index {
		printf(w, "  %s\t%s\t\n", e.Time.UTC().Format(time.RFC3339), e.Pos)
	}
	for _, s := range p.Saved {
		printf(w, "  %s\t%s\t%s\n", s.Checkpoint.Time.UTC().Format(time.RFC3339), s.Checkpoint.Pos, s.Name)
	}
	return w.Flush()
}

func checkpointShowCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show",
		Short: "Show the current checkpoint",
		Long: "Show the current checkpoint of each database as JSON: the LSN before which all is published, the server's\n" +
			"identity and timeline, and when it was written. It needs only the broker or state.store.",
		Example: "  walferry checkpoint show --database shop",
		Args:    noArgs,
	}
	forDatabases(cmd, func(ctx context.Context, o database.DB, w io.Writer, _ string) error {
		p, err := replay.ReadPositions(ctx, o)
		if err != nil {
			return err
		}
		return printJSON(w, struct {
			Database   string `json:"database"`
			Checkpoint any    `json:"checkpoint"`
		}{p.Database, p.Current})
	})
	return cmd
}

func checkpointSaveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "save NAME",
		Short: "Save the current checkpoint under a name, for `walferry replay --from NAME`",
		Long: "Save the current checkpoint of each database under a name, for example before a deployment. `walferry run` can\n" +
			"be running. A replay needs the WAL, which Postgres keeps only if retain is configured, or else --from-table.\n\n" +
			"NAME is 1 to 63 of a-z, 0-9, _, . and -. If it exists, the command fails, unless --replace is given. It needs\n" +
			"only the broker or state.store.",
		Example: "  walferry checkpoint save before-deploy\n  walferry checkpoint save before-deploy --replace",
		Args:    oneName,
	}
	replace := cmd.Flags().Bool("replace", false, "replace the checkpoint if the name exists")
	forDatabases(cmd, func(ctx context.Context, o database.DB, w io.Writer, name string) error {
		if err := database.RefuseForeign(ctx, o); err != nil {
			return bridge.Explain(o.Database.Name, err)
		}
		c, err := replay.Save(ctx, o, name, *replace)
		if err != nil {
			return err
		}
		printf(w, "%s: saved %s as %s\n", o.Database.Name, c.Pos, name)
		if o.Database.RetentionSlot() == "" {
			printf(w, "%s: warning: Postgres does not keep the WAL after it, so only rows can be replayed: `walferry replay --from-table --from %s`. "+
				"Set retain.max_bytes, run `walferry init`, restart `walferry run`, and then save the checkpoint again with --replace to replay all events\n",
				o.Database.Name, name)
		}
		return nil
	})
	return cmd
}

func checkpointForgetCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "forget NAME",
		Short:   "Delete a saved checkpoint",
		Example: "  walferry checkpoint forget before-deploy",
		Args:    oneName, ValidArgsFunction: savedNames,
	}
	forDatabases(cmd, func(ctx context.Context, o database.DB, w io.Writer, name string) error {
		if err := database.RefuseForeign(ctx, o); err != nil {
			return bridge.Explain(o.Database.Name, err)
		}
		err := replay.Forget(ctx, o, name)
		if err == nil {
			printf(w, "%s: deleted checkpoint %s\n", o.Database.Name, name)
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

// forDatabases adds --config and --database to cmd, and makes cmd call do for each selected database that is not polled. arg is the command's
// positional argument, if it has one.
func forDatabases(cmd *cobra.Command, do func(ctx context.Context, o database.DB, w io.Writer, arg string) error) {
	path, name := configFlag(cmd), databaseFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var refused error
		done := false
		err := eachDatabase(cmd, *path, *name, func(ctx context.Context, o database.DB, w io.Writer) error {
			if err := needsWAL(o.Database, noCheckpoints); err != nil {
				refused = errors.Join(refused, err)
				return nil
			}
			done = true
			return do(ctx, o, w, strings.Join(args, ""))
		})
		if !done {
			return cmp.Or(err, refused)
		}
		if refused != nil {
			printRaw(cmd.ErrOrStderr(), "left out: "+quote.Error(refused)+"\n")
		}
		return err
	}
}
