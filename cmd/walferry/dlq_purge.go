package main

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/publish/deadletter"
)

type purgeResult struct {
	Database string `json:"database"`
	Purged   int64  `json:"purged"`
	Kept     int64  `json:"kept"`
}

func dlqPurgeCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "purge",
		Short: "Delete the payloads of closed dead letters",
		Long: "Delete the key, the payload and the other columns of each dead letter that was published, discarded or superseded. Its id, reason and " +
			"outcome are kept. Open dead letters are not changed.\n\n" +
			"Kafka can delete only the oldest records of a topic, so it keeps everything after the first open dead letter, and after " +
			"the first one of another deployment that has not been purged. The command then exits with 1, and says whose dead letter that is. " +
			"It needs Postgres only if the state is there.",
		Example: "  walferry dlq purge\n" +
			"  walferry dlq purge --database shop",
		Args: noArgs,
	})
	choiceFlags(cmd)
	timeout, out := timeoutFlag(cmd, 10*time.Minute), jsonFlag[[]purgeResult](cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		cfg, databases, err := chosen(cmd, needsState)
		if err != nil {
			return err
		}

		results := []purgeResult{}
		var held []config.Database
		err = forEach(cmd, databases, *timeout, func(ctx context.Context, db config.Database) error {
			if err := checkFile(ctx, cmd, cfg, db, fileUse{requires: database.OwnValuesIfKnown}); err != nil {
				return err
			}
			n, err := deadletter.Purge(ctx, cmd.open(cfg, db))
			if err != nil {
				return bridge.Explain(db.Name, err)
			}

			results = append(results, purgeResult{Database: db.Name, Purged: int64(n.Letters), Kept: int64(n.Held)})
			if n.Held > 0 {
				held = append(held, db)
			} else {
				sayPurged(cmd, results[len(results)-1])
			}
			return nil
		})

		// The purge of a later entry may have deleted what held an earlier one.
		stayed := forEach(cmd, held, *timeout, func(ctx context.Context, db config.Database) error {
			opened := cmd.open(cfg, db)
			n, err := deadletter.Purge(ctx, opened)
			if err != nil {
				return bridge.Explain(db.Name, err)
			}

			r := &results[slices.IndexFunc(results, func(r purgeResult) bool { return r.Database == db.Name })]
			r.Purged += max(r.Kept-int64(n.Held), 0)
			r.Kept = int64(n.Held)
			sayPurged(cmd, *r)
			return bridge.Explain(db.Name, deadletter.CheckPurged(opened, n))
		})
		return errors.Join(err, stayed, out.print(results))
	}
	return cmd
}

func sayPurged(cmd *command, r purgeResult) {
	sayTo(textOut(cmd), r.Database)(plural.Sprintf("deleted the events of %d closed dead letter{|s}", r.Purged))
}
