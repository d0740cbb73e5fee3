package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/deadletter"
)

func dlqPurgeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "purge",
		Short: "Delete the events in the bridge's closed dead letters",
		Long: "Delete the key, the payload and the other columns of each dead letter that was published, discarded or superseded.\n" +
			"Its id, reason and outcome stay. Open dead letters are not changed. `walferry run` can be running.\n\n" +
			"Kafka deletes only the oldest records of a topic, so the events after its first open dead letter stay.",
		Example: "  walferry dlq purge\n  walferry dlq purge --database shop",
		Args:    noArgs,
	}
	path, name := configFlag(cmd), databaseFlag(cmd)
	timeout := cmd.Flags().Duration("timeout", 10*time.Minute, "give up after this `duration`")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, databases, err := chosen(*path, *name, needsState)
		if err != nil {
			return err
		}
		ctx, stop := within(cmd, *timeout)
		defer stop()
		for _, db := range databases {
			n, err := deadletter.Purge(ctx, options(cfg, db))
			if err != nil {
				return bridge.Explain(db.Name, err)
			}
			printf(cmd.OutOrStdout(), "%s: deleted the events of %d closed dead letters\n", db.Name, n.Letters)
			if n.Held > 0 {
				printf(cmd.OutOrStdout(), "%s: %d more follow a record that is still needed: an open dead letter, one of a consumer, "+
					"or one of a database that is not purged yet\n", db.Name, n.Held)
			}
		}
		return nil
	}
	return cmd
}
