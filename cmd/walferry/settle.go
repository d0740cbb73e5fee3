package main

import (
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/ops/prune"
)

func settleCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "settle",
		Short: "Declare rows delivered whose delivery cannot be proven",
		Long: "Record that all rows of the outbox tables so far count as delivered, except for dead letters. Then `walferry prune`\n" +
			"deletes them, and `walferry reconcile` no longer calls them unknown. Nothing is published, and nothing is checked.\n\n" +
			"Try `walferry reconcile --repair` first. This command is for what remains: rows whose records have expired before\n" +
			"walferry kept a record of them, and rows that you do not want published. `walferry run` must be running.",
		Example: "  walferry settle --assume-delivered --database shop",
		Args:    noArgs,
	}
	path, name := configFlag(cmd), databaseFlag(cmd)
	assume := cmd.Flags().Bool("assume-delivered", false, "accept that a row which was never sent may be deleted; required")
	timeout := cmd.Flags().Duration("timeout", 5*time.Minute, "wait for the bridge for this `duration` at most")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if !*assume {
			return &usageError{errors.New("--assume-delivered is required: a row that was never sent may be deleted afterwards")}
		}
		cfg, db, err := chosenOne(*path, *name, needsState)
		if err != nil {
			return err
		}
		ctx, stop := untilSignalled(cmd.Context())
		defer stop()
		say := func(line string) { printf(cmd.OutOrStdout(), "%s: %s\n", db.Name, line) }
		return prune.AssumeDelivered(ctx, prune.Options{DB: options(cfg, db), Timeout: *timeout, Say: say})
	}
	return cmd
}
