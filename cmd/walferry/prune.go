package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/input"
	"github.com/walferry/walferry/internal/ops/prune"
)

func pruneCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "prune",
		Short: "Delete old outbox rows that are known to be delivered",
		Long: "Delete outbox rows that are older than --keep, in small transactions. Drop partitions that can only hold such rows.\n" +
			"The age of a row is the time in its id, a UUIDv7, or in the column that outbox.time_column names.\n\n" +
			"The command first waits until the bridge has passed all rows, so `walferry run` must be running. After a gap it\n" +
			"deletes nothing. It keeps rows of open dead letters, and rows that are not known to be delivered, such as those\n" +
			"from before their table was published. It counts them, and names the command that settles them.\n\n" +
			"Needs SELECT and DELETE on the tables, and must own partitioned ones. Use --admin-dsn if walferry's role may not.",
		Example: "  walferry prune --keep 7d --dry-run\n  walferry prune --keep 7d",
		Args:    noArgs,
	}
	path, name, admin := configFlag(cmd), databaseFlag(cmd), adminFlags(cmd)
	var o prune.Options
	keep := cmd.Flags().String("keep", "", "keep rows that are younger than this `duration`, such as 7d or 12h; required")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "only count what would be removed")
	cmd.Flags().DurationVar(&o.Timeout, "timeout", 5*time.Minute, "wait for the bridge for this `duration` at most")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if o.Keep, _ = input.Duration(*keep); o.Keep <= 0 {
			return &usageError{fmt.Errorf("--keep must be a positive duration such as 7d or 12h, not %s", shown(*keep))}
		}
		cfg, databases, err := chosen(*path, *name, needsState)
		if err != nil {
			return err
		}
		administrator, err := admin(databases)
		if err != nil {
			return err
		}
		ctx, stop := untilSignalled(cmd.Context())
		defer stop()
		for _, db := range databases { // if one fails, the others must not fill their disks
			o.DB = withAdmin(options(cfg, db), administrator)
			o.Say = func(line string) { printf(cmd.OutOrStdout(), "%s: %s\n", db.Name, line) }
			err = errors.Join(err, prune.Run(ctx, o))
		}
		return err
	}
	return cmd
}
