package main

import (
	"context"
	"errors"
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
			"the first one of another deployment that has not been purged.",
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
		err = forEach(cmd, databases, *timeout, func(ctx context.Context, db config.Database) error {
			if err := checkFile(ctx, cmd, cfg, db, fileUse{requires: database.OwnValues}); err != nil {
				return err
			}
			n, err := deadletter.Purge(ctx, cmd.open(cfg, db))
			if err != nil {
				return bridge.Explain(db.Name, err)
			}
			results = append(results, purgeResult{db.Name, int64(n.Letters), int64(n.Held)})
			say := sayTo(textOut(cmd), db.Name)
			say(plural.Sprintf("deleted the events of %d closed dead letter{|s}", n.Letters))
			if n.Held > 0 {
				say(plural.Sprintf("%d more follow{s|} a record that is still needed: an open dead letter, one of a consumer, "+
					"or one of a database that is not purged yet", n.Held))
				say("retry or discard the open dead letters that `walferry dlq list` shows. Then run `walferry dlq purge` with the configuration of each " +
					"deployment that has used this topic, including dropped ones (docs/guides/security.md)")
			}
			return nil
		})
		return errors.Join(err, out.print(results))
	}
	return cmd
}
