package main

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/publish/halt"
)

func dlqCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "dlq",
		Short: "Handle events that cannot be published",
		Long: "If an event cannot be published, walferry halts before it, or with `on_poison: dead_letter` sets it aside as a dead letter.\n\n" +
			"Start with `walferry dlq show`. To end a halt, correct the cause, or use add. A dead letter stays open until you retry or discard it.",
		Example: "  walferry dlq show\n" +
			"  walferry dlq add 0199c2b0-7c2e-7000-8000-000000000001\n" +
			"  walferry dlq retry",
		Args: noArgs, RunE: help,
	})
	cmd.add(dlqShowCommand(p), dlqAddCommand(p), dlqSkipCommand(p), dlqListCommand(p), dlqRetryCommand(p), dlqDiscardCommand(p),
		dlqPurgeCommand(p), dlqReplayCommand(p))
	return cmd
}

// decision is the result of `walferry dlq add`.
type decision struct {
	Database string           `json:"database"`
	Event    *halt.PoisonNote `json:"event"`
}

func dlqAddCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "add EVENT",
		Short: "End a halt by turning its event into a dead letter",
		Long: "Set aside the event before which walferry has halted. EVENT is its id or its position, as `walferry dlq show` prints them. A running " +
			"walferry stores the event as a dead letter, and continues within seconds. If the event can be published by then, it is published " +
			"instead.\n\n" +
			"Consumers do not receive a dead letter. Correct the cause and run `walferry dlq retry`, or insert a corrected row and run `walferry dlq " +
			"discard`.\n\n" +
			"A dead letter cannot hold an event that is larger than max_buffered, or that the store has refused several times. It then has only the " +
			"id, and `walferry dlq retry` reads the row, which `walferry prune` keeps. If there is no such row, the command fails without " +
			"--discard-payload.\n\n" +
			"--same-reason also covers the events committed so far that have the same table or prefix, and fail for the same reason. --until-lsn " +
			"covers all failing events up to that LSN. If both are given, both must apply.\n\n" +
			"The exit code is 1 if walferry has not halted before the event, or if the slot is lost. A lost slot needs `walferry repair`.",
		Example: "  walferry dlq add 0199c2b0-7c2e-7000-8000-000000000001\n" +
			"  walferry dlq add --same-reason 7312345678901234567/1/0/15A1DB3/0",
		Args: oneArg,
	})
	var scope halt.Scope
	cmd.Flags().BoolVar(&scope.SameReason, "same-reason", false, "also for events of the same source that cannot be published for the same reason")
	until := cmd.Flags().String("until-lsn", "", "also for all later events that cannot be published, if they are committed before this `LSN`")
	discard := cmd.Flags().Bool("discard-payload", false, "lose the event if neither its dead letter nor a row can keep it")
	out := jsonFlag[decision](cmd)
	atPosition(cmd, func(ctx context.Context, cfg *config.Config, db config.Database, at event.Position) error {
		end, err := lsnFlag("--until-lsn", *until)
		if err != nil {
			return err
		}
		scope.Until = end.CommitLSN
		if err := checkFile(ctx, cmd, cfg, db, fileUse{requires: database.OwnValuesIfKnown}); err != nil {
			return err
		}
		if lost := halt.CheckSlot(ctx, cmd.open(cfg, db)); lost != nil {
			return &bridge.Error{Database: db.Name, Class: bridge.Fatal, Hint: lost.Hint, Err: lost}
		}
		decide := halt.StoreDecision
		if *discard {
			decide = halt.StoreDiscardingDecision
		}
		n, err := decide(ctx, cmd.open(cfg, db), at, scope)
		if err != nil {
			return bridge.Explain(db.Name, err)
		}
		printf(textOut(cmd), "%s: event %s of %s (%s) becomes a dead letter in %s%s\n%[1]s: %[7]s\n",
			db.Name, at, n.Where, n.Reason, cmd.open(cfg, db).Letters.Place(), andOthers(n), continues)
		closeLetter := cmd.advisor.target(db.Name).Command(quote.Command("walferry dlq discard --database %s %s", db.Name, at))
		switch {
		case n.WithoutPayload && *discard:
			printf(textOut(cmd), "%s: the dead letter will not have the payload, which is lost unless a row has it. To close it: %s\n", db.Name, closeLetter)
		case n.WithoutPayload:
			printf(textOut(cmd), "%s: the dead letter will not have the payload, so do not delete the row with id %q: `walferry dlq retry` publishes it as it is then\n",
				db.Name, n.ID)
		case n.ID != "" && !n.Unproven: // otherwise the row may be correct
			printf(textOut(cmd), "%s: if consumers need the event, INSERT a corrected copy of row %q with a new id. Then close the dead letter: %s\n",
				db.Name, n.ID, closeLetter)
		default:
			printf(textOut(cmd), "%s: consumers do not get the event until you correct the cause, and run `walferry dlq retry`\n", db.Name)
		}
		return out.print(decision{db.Name, n})
	})
	return cmd
}

// continues is printed after the operator has dead-lettered or skipped an unpublishable event.
const continues = "a running walferry continues within seconds; if none runs, start it"

func dlqSkipCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "skip POSITION",
		Short: "Skip the rest of a transaction that Postgres cannot send",
		Long: "End a halt that is caused by a change which Postgres cannot send, for example because a character does not exist in UTF-8. `walferry " +
			"dlq show` prints the POSITION. All events before it are already published. If the reason is an internal error (SQLSTATE XX000), " +
			"read the server's log and restart walferry first, because such an error often passes.\n\n" +
			"The transaction's remaining rows are published from the outbox tables, with the header `walferry-source: table`. Rows that cannot be " +
			"sent are listed. Its remaining logical messages and deleted rows are lost.\n\n" +
			"This needs SELECT on the outbox tables. If the command is interrupted, run it again. The exit code is 1 if Postgres can send the " +
			"transaction.",
		Example: "  walferry dlq skip 7312345678901234567/1/0/15A1DB3/0",
		Args:    oneArg,
	})
	report, out := reportFlag(cmd), jsonFlag[*recoverResult](cmd)
	atPosition(cmd, func(ctx context.Context, cfg *config.Config, db config.Database, at event.Position) error {
		if !hasLSNs(db) {
			return &usageError{errors.New("dlq skip is for transactions in the WAL: with source: poll, correct the row or delete it, or use `walferry dlq add`")}
		}
		if err := checkFile(ctx, cmd, cfg, db, fileUse{requires: database.AnyFile, delivers: true}); err != nil {
			return err
		}
		progress := newProgress(db.Name)
		o := recovery.Options{DB: cmd.openLogging(progress.stderr(), cfg, db), Say: progress.say(textOut(cmd))}
		o.DB.Detail = omit
		r, err := recovering(progress, o, *report, func(o recovery.Options) (*recovery.Report, error) {
			return recovery.Skip(ctx, o, at)
		})
		if err == nil {
			printf(textOut(cmd), "%s: %s\n", db.Name, continues)
			err = out.print(r)
		}
		return err
	})
	return cmd
}

// atPosition sets up cmd to call do with the position of the event that its argument names. The context of do expires after --timeout.
func atPosition(cmd *command, do func(ctx context.Context, cfg *config.Config, db config.Database, at event.Position) error) {
	choiceFlags(cmd)
	timeout := timeoutFlag(cmd, 5*time.Minute)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		named, err := eventName(args[0])
		if err != nil {
			return &usageError{err}
		}
		cfg, db, err := chosenOne(cmd, needsState)
		if err != nil {
			return err
		}
		ctx, stop := within(cmd, *timeout)
		defer stop()
		at, err := named.Halted(ctx, cmd.open(cfg, db))
		if err != nil {
			return bridge.Explain(db.Name, err)
		}
		return do(ctx, cfg, db, at)
	}
}
