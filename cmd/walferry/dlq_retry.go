package main

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/deadletter"
	"github.com/walferry/walferry/internal/outlet"
	"github.com/walferry/walferry/internal/publish"
)

func dlqRetryCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "retry",
		Short: "Publish the bridge's dead letters, after their cause is corrected",
		Long: "Publish each dead letter of a database that the configuration and the topics now allow, in the original order. The others\n" +
			"stay, and the first reasons are printed. Records get the header walferry-replay-id: " + deadletter.ReplayID + ". If the command is\n" +
			"interrupted, run it again. With dead letters in Kafka, consumers that read only committed records get no event twice.\n\n" +
			"With park_keys, the running bridge does the work, with the configuration that it was started with. New events wait\n" +
			"meanwhile. Without park_keys, no bridge is needed, and none is disturbed.\n\n" +
			"--discard gives up a dead letter that can never be published. That frees the events that are parked behind it.\n" +
			"If a position is not that of a dead letter, nothing is retried.\n\n" +
			"Exits with 0 if no dead letter is left, and otherwise with 1.",
		Example: "  walferry dlq retry\n  walferry dlq retry --database shop --discard 7312345678901234567/1/0/15A1DB3/0",
		Args:    noArgs,
	}
	path, name := configFlag(cmd), databaseFlag(cmd)
	discard := cmd.Flags().StringSlice("discard", nil, "never publish the dead letters with these `positions`")
	timeout := cmd.Flags().Duration("timeout", 10*time.Minute, "give up after this `duration`")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		for i, text := range *discard {
			at, err := position(text)
			if err != nil {
				return &usageError{fmt.Errorf("--discard: %w", err)}
			}
			(*discard)[i] = at.String()
		}
		cfg, db, err := chosenOne(*path, *name, needsState)
		if err != nil {
			return err
		}
		ctx, stop := within(cmd, *timeout)
		defer stop()
		if err := database.CheckOwner(ctx, options(cfg, db)); err != nil {
			return bridge.Explain(db.Name, err)
		}
		if db.ParksKeys() {
			printf(cmd.ErrOrStderr(), "%s: waiting for the running bridge, because of park_keys\n", db.Name)
		}
		r, err := outlet.RetryDeadLetters(ctx, options(cfg, db), *discard)
		if err != nil {
			return bridge.Explain(db.Name, err)
		}
		printf(cmd.OutOrStdout(), "%s: dead letters: %d published, %d discarded, %d left\n", db.Name, r.Published, r.Discarded, r.Open)
		if r.Late > 0 {
			printf(cmd.OutOrStdout(), "%s: %d of them had not parked their keys in the stream: %s\n", db.Name, r.Late, publish.Late)
		}
		if r.Superseded > 0 {
			printf(cmd.OutOrStdout(), "%s: %d more are closed as superseded: their topic is compacted, and a later event of their key was delivered\n", db.Name, r.Superseded)
		}
		for _, reason := range r.Reasons {
			printf(cmd.OutOrStdout(), "  %s\n", reason)
		}
		if r.Open > 0 {
			return fmt.Errorf("%d dead letters still cannot be published, and %d are parked behind them "+
				"(hint: correct the configuration or the topic; or write the event again, as the newest of its key, and then --discard its dead letter)", r.Open-r.Parked, r.Parked)
		}
		return nil
	}
	return cmd
}
