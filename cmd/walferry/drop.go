package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/commands/status"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
)

var errUnconfirmed error = &usageError{errors.New("nothing was dropped: add --yes to drop it")}

func dropCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "drop",
		Short: "Undo init, so that Postgres keeps no WAL for walferry",
		Long: "Drop the replication slots and the checkpoints, and the publication if init created it. The outbox tables are kept unless you add " +
			"--tables. Even then, a table is kept if it is external, only matches a pattern, has another reader, or lacks a configured column. " +
			"Topics and walferry's role are always kept. So is the slot of another program, such as Debezium, that walferry has never adopted. " +
			"Closed dead letters lose their payloads, if walferry has the rights of `walferry dlq purge`.\n\n" +
			"The command lists what would be lost, and asks for confirmation. Stop `walferry run` first.",
		Example: "  walferry drop\n" +
			"  walferry drop --database shop --yes",
		Args: noArgs,
	})
	choiceFlags(cmd)
	admin := adminFlags(cmd)
	tables := cmd.Flags().Bool("tables", false, "also drop the outbox tables that are not external, with their rows, and dead letters that are kept in Postgres")
	yes := cmd.Flags().Bool("yes", false, "do not ask for confirmation")
	timeout := timeoutFlag(cmd, time.Minute)
	runWithTranscript(cmd, func(t *transcript, _ []string) error {
		cfg, databases, err := chosen(cmd, needsNothing)
		if err != nil {
			return err
		}
		administrator, err := admin(databases)
		if err != nil {
			return err
		}
		limit := *timeout
		if !*yes && !cmd.Flags().Changed("timeout") {
			limit = 0 // no timeout, because the user may take a while to answer the confirmation prompt
		}
		var unconfirmed error
		failed := false
		err = forEach(cmd, databases, limit, func(ctx context.Context, db config.Database) error {
			if err := notRunning(cfg, db); err != nil {
				failed = true
				return t.end(db.Name, err)
			}
			o := withAdmin(cmd.open(cfg, db), administrator)
			say := t.say(db.Name)
			if *tables && failed {
				say("the tables stay, because a database that could not be dropped may read them")
			}
			agree := func(lines []string) (bool, error) {
				if *yes {
					return true, nil
				}
				say("this will be dropped, with what is lost:")
				for _, line := range lines {
					printf(textOut(cmd), "  %s\n", line)
				}
				if t.out.on || !isTerminal(os.Stdin) {
					return false, errUnconfirmed
				}
				return confirm(ctx, cmd, "Drop it?")
			}
			err := t.end(db.Name, setup.Drop(ctx, o, *tables && !failed, agree, say))
			if errors.Is(err, errUnconfirmed) { // it is reported once for all databases
				unconfirmed = err
				return nil
			}
			failed = failed || err != nil
			return err
		})
		if unconfirmed != nil && len(databases) > 1 {
			unconfirmed = &usageError{errors.New("nothing was dropped: add --yes to drop all of this, and --database to drop only one database")}
		}
		return errors.Join(err, unconfirmed)
	})
	return cmd
}

// notRunning returns an error if the admin server reports that `walferry run` is serving db. An inactive slot proves nothing, because the process may
// be between two replication connections.
func notRunning(cfg *config.Config, db config.Database) error {
	running, _ := status.Running(cfg.Admin.Listen) // an error is taken to mean that no walferry runs at that address
	if slices.ContainsFunc(running, func(s monitor.Status) bool { return s.Database == db.Name && s.Slot == db.Slot }) {
		return fmt.Errorf("database %s: walferry is running, and answers at %s: stop it first", db.Name, cfg.Admin.Listen)
	}
	return nil
}
