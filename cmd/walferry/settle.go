package main

import (
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/commands/repair"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/database"
)

func settleCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "settle",
		Short: "Declare rows delivered when that cannot be proven",
		Long: "Record that all current outbox rows count as delivered, except for dead letters. Afterwards `walferry prune` deletes them, and " +
			"the audit's alarm has ended. Nothing is published or checked.\n\n" +
			"If consumers may lack events, run `walferry repair` instead. Use settle for rows that consumers already have, and for those that you do not " +
			"want published. walferry must be running.\n\n" +
			"While an accepted gap is open, settle refuses unless --gap names it. It then closes the gap too.",
		Example: "  walferry settle --assume-delivered --database shop",
		Args:    noArgs,
	})
	choiceFlags(cmd)
	assume := cmd.Flags().Bool("assume-delivered", false, "accept that a row which was never sent may be deleted; required")
	gaps := cmd.Flags().StringArray("gap", nil, "also close the accepted gap with this `name`; repeat it for each open gap")
	timeout := cmd.Flags().Duration("timeout", 5*time.Minute, "maximum `duration` of the wait for the running walferry")
	runWithTranscript(cmd, func(t *transcript, _ []string) error {
		if !*assume {
			return &usageError{errors.New("--assume-delivered is required: a row that was never sent may be deleted afterwards")}
		}
		cfg, db, err := chosenOne(cmd, needsState)
		if err != nil {
			return err
		}
		ctx, stop := untilSignalled(cmd.Context())
		defer stop()
		if err := checkFile(ctx, cmd, cfg, db, fileUse{requires: database.OwnDeployment, timeout: *timeout}); err != nil {
			return t.end(db.Name, err)
		}
		progress := newProgress(db.Name)
		say := t.keep(db.Name, progress.say(textOut(cmd)))
		o := resend.Options{DB: cmd.openLogging(progress.stderr(), cfg, db), Timeout: *timeout, Say: say, Progress: progress.show}
		if len(*gaps) > 0 {
			err = repair.SettleGaps(ctx, o, *gaps)
		} else {
			err = resend.Settle(ctx, o)
		}
		progress.end()
		return t.end(db.Name, err)
	})
	return cmd
}
