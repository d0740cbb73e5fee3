package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/mattn/go-isatty"
	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/ops/repair"
	"github.com/walferry/walferry/internal/ops/survey"
)

func repairCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "repair",
		Short: "Publish the outbox rows that may be missing",
		Long: "Publish the outbox rows that are not known to be delivered, and those of the periods in which the audit has found unsent rows. With Kafka " +
			"and JetStream, it reads the topics first, publishes only rows without a record, and also finds rows that the broker has lost. " +
			"Dead letters and rows that you have left out are not published.\n\n" +
			"The command says how many rows it will publish, and how many may be repeats. It then asks for confirmation. Afterwards the audit's alarm " +
			"has ended, and `walferry prune` may delete the rows. If it is interrupted, run it again.\n\n" +
			"walferry must be running, except with sink.file, where it must be stopped. This needs SELECT on the tables. " +
			"The exit code is 68 if rows are still in doubt afterwards.",
		Example: "  walferry repair --dry-run\n" +
			"  walferry repair --database shop --yes",
		Args: noArgs,
	}
	path := configFlag(cmd)
	name := databaseFlag(cmd)
	dryRun := cmd.Flags().Bool("dry-run", false, "publish nothing: only count the rows")
	yes := cmd.Flags().Bool("yes", false, "do not ask for confirmation; required without a terminal")
	timeout := cmd.Flags().Duration("timeout", 5*time.Minute, "maximum `duration` of each wait for the running walferry or the broker")
	out := jsonFlag[[]*repair.Result](cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, databases, err := chosen(*path, *name, needsState)
		if err != nil {
			return err
		}
		ctx, stop := untilSignalled(cmd.Context())
		defer stop()
		results := []*repair.Result{}
		var incomplete error
		for _, db := range databases {
			progress := newProgress(db.Name)
			mayHaveSent := false
			agree := func() (err error) {
				defer func() { mayHaveSent = err == nil }()
				if *yes {
					return nil
				}
				if out.on || !isatty.IsTerminal(os.Stdin.Fd()) {
					return &usageError{errors.New("nothing was published: add --yes to repair")}
				}
				defer progress.pause()()
				agreed, err := confirm(ctx, cmd, "Repair?")
				if err == nil && !agreed {
					err = errors.New("nothing was published")
				}
				return err
			}
			result, failed := repair.Run(ctx, repair.Options{
				Options: survey.Options{DB: progress.options(cfg, db), Timeout: *timeout, Say: progress.say(textOut(cmd)), Progress: progress.show},
				DryRun:  *dryRun,
				Agree:   agree,
			})
			progress.end()
			switch interrupted := failed != nil && ctx.Err() != nil; {
			case interrupted && mayHaveSent:
				return errors.New("interrupted: run `walferry repair` again, which may repeat the rows that were published so far")
			case interrupted:
				return errors.New("interrupted: nothing was published for database " + db.Name)
			}
			err = errors.Join(err, failed)
			if result == nil {
				continue
			}
			results = append(results, result)
			if result.Remaining > 0 {
				incomplete = fmt.Errorf("database %s: %w, or may have", db.Name, errUnsent)
			}
		}
		return cmp.Or(errors.Join(err, out.print(results)), incomplete)
	}
	return cmd
}
