package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/halt"
	"github.com/walferry/walferry/internal/ops/recovery"
	"github.com/walferry/walferry/internal/quote"
)

func dlqCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "dlq", Short: "Decide on the event that a bridge has halted before; list, retry and replay dead letters",
		Long: "A bridge halts before an event that can never be published. Show the event, and move it to the dead-letter topic\n" +
			"or skip it. A running walferry continues within seconds after the decision.",
		Example: "  walferry dlq show\n  walferry dlq add 7312345678901234567/1/0/15A1DB3/0", Args: noArgs, RunE: help,
	}
	cmd.AddCommand(dlqShowCommand(), dlqAddCommand(), dlqSkipCommand(), dlqListCommand(), dlqRetryCommand(), dlqPurgeCommand(), dlqReplayCommand())
	return cmd
}

func dlqShowCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show",
		Short: "Show the event that a bridge has halted before",
		Long: "Show, for each database, the event that its bridge has halted before: position, table or prefix, outbox id if that\n" +
			"can be read, and reason. Payload and key are never shown. The bridge has noted this beside its checkpoint, so the\n" +
			"command needs only the broker or state.store, and does not disturb a running bridge. If that could not be reached, there is\n" +
			"no note, but the log of the bridge names the event.\n\n" +
			"Exits with 0 if the notes could be read, whether there are any or not.",
		Example: "  walferry dlq show --config walferry.yaml\n  walferry dlq show --database shop",
		Args:    noArgs,
	}
	path, name := configFlag(cmd), databaseFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return eachDatabase(cmd, *path, *name, func(ctx context.Context, o database.DB, w io.Writer) error {
			p, err := halt.Read(ctx, o)
			if err != nil {
				return bridge.Explain(o.Database.Name, err)
			}
			printPoison(w, *path, o.Database.Name, p)
			return nil
		})
	}
	return cmd
}

// printPoison prints the unpublishable event that halted a bridge, and the operator's pending decisions to dead-letter events. The event ID is quoted
// because it may contain any bytes.
func printPoison(w io.Writer, path, database string, p *bridge.Poisoned) {
	for _, key := range p.Unreadable {
		printf(w, "%s: the stored value %s cannot be read: it stays, and has no effect\n", database, key)
	}
	n := p.Note
	for at, d := range p.Decided {
		printf(w, "%s: event %s becomes a dead letter when walferry comes to it%s\n", database, at, andOthers(d))
		if n != nil && n.Position == d.Position {
			n = nil
		}
	}
	switch {
	case n == nil && len(p.Decided) == 0:
		printf(w, "%s: no event is known that cannot be published\n", database)
		return
	case n == nil:
		return
	}
	if n.Unproven {
		printf(w, "%s: failing at event %s since %s: %s\n", database, n.Position, n.Time.Format(time.RFC3339), halt.WhyUnproven)
	} else {
		printf(w, "%s: halted before event %s at %s\n", database, n.Position, n.Time.Format(time.RFC3339))
	}
	printf(w, "  from    %s\n", n.Where)
	if n.ID != "" {
		printf(w, "  id      %q\n", n.ID)
	}
	printf(w, "  reason  %s\n", n.Reason)
	if n.NotDiverted != "" {
		printf(w, "  policy  %s\n", n.NotDiverted)
	}
	command := func(name string) string {
		if path == fromEnvironment {
			return quote.Command("walferry dlq %s --database %s %s", name, database, n.Position)
		}
		return quote.Command("walferry dlq %s --config %s --database %s %s", name, path, database, n.Position)
	}
	if at, _ := event.ParsePosition(n.Position); at.IsRowName() { // the note was parsed before
		printf(w, "  next    correct the row or delete it, and walferry continues. If the configuration or a topic is wrong, correct it and\n"+
			"          restart walferry. Otherwise move the event to the dead letters:\n          %s\n          For more events at once, add --same-reason\n", command("add"))
		return
	}
	if n.XID != 0 {
		printf(w, "  next    skip what Postgres cannot send. Rows that the outbox tables still hold are published. Everything else that follows in\n"+
			"          that transaction is lost:\n          %s\n", command("skip"))
		return
	}
	printf(w, "  next    if the configuration or a topic is wrong, correct it and restart walferry. Otherwise move the event to the\n"+
		"          dead letters, and then INSERT a correct row. An UPDATE of the old one does not help:\n          %s\n"+
		"          For more events at once, add --same-reason or --until-lsn LSN\n", command("add"))
}

// andOthers returns a clause that describes the additional events covered by the operator's dead-letter decision d, or "" if there are none.
func andOthers(d *bridge.PoisonNote) (text string) {
	switch {
	case d.Until != 0:
		text = fmt.Sprintf(", and so do later ones that are committed before %s and cannot be published", d.Until)
	case d.SameReason:
		text = ", and so do others that were committed before " + d.Time.Format(time.RFC3339)
	}
	if d.SameReason {
		text += ", from the same source and for the same reason"
	}
	return text
}

func dlqAddCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "add POSITION",
		Short: "Move events that can never be published to the dead-letter topic",
		Long: "Decide that the event that a bridge has halted before becomes a dead letter. POSITION is what `walferry dlq show`\n" +
			"and the log print. The decision is stored beside the checkpoint. The bridge then publishes the event's original bytes,\n" +
			"and what is needed to read them, as a dead letter, and continues. If the event can be published by then,\n" +
			"it is published instead. Consumers do not get a dead letter: INSERT a correct row to make up for it.\n" +
			"docs/dead-letters.md shows how, and how to read dead letters.\n\n" +
			"With --same-reason, the decision is also for all other events that come from the same table or prefix, are committed\n" +
			"by now, and cannot be published for the same reason. With --until-lsn, it is for every event from POSITION on that is\n" +
			"committed before that LSN and cannot be published. With both, both must be true.\n\n" +
			"Needs only the broker or state.store. Fails with exit code 1 if no bridge has halted before the event, and with 64 if the\n" +
			"command line is wrong.",
		Example: "  walferry dlq add 7312345678901234567/1/0/15A1DB3/0\n" +
			"  walferry dlq add --same-reason --database shop 7312345678901234567/1/0/15A1DB3/0\n" +
			"  walferry dlq add --until-lsn \"$(psql -Atc 'select pg_current_wal_lsn()')\" 7312345678901234567/1/0/15A1DB3/0",
	}
	var scope bridge.Scope
	cmd.Flags().BoolVar(&scope.SameReason, "same-reason", false, "also for events of the same source that cannot be published for the same reason")
	until := cmd.Flags().String("until-lsn", "", "also for all later events that cannot be published, if they are committed before this `LSN`")
	atPosition(cmd, func(ctx context.Context, cfg *config.Config, db config.Database, at event.Position) error {
		end, err := lsnFlag("--until-lsn", *until)
		if err != nil {
			return err
		}
		scope.Until = end.CommitLSN
		if err := database.RefuseForeign(ctx, options(cfg, db)); err != nil {
			return bridge.Explain(db.Name, err)
		}
		n, err := halt.Decide(ctx, options(cfg, db), at, scope)
		if err != nil {
			return bridge.Explain(db.Name, err)
		}
		printf(cmd.OutOrStdout(), "%s: event %s of %s (%s) becomes a dead letter in %s%s\n%[1]s: %[7]s\n",
			db.Name, at, n.Where, n.Reason, options(cfg, db).Letters.Place(), andOthers(n), continues)
		if n.ID != "" {
			printf(cmd.OutOrStdout(), "%s: to publish it after all, INSERT a correct copy of the row with id %q\n", db.Name, n.ID)
		}
		printf(cmd.OutOrStdout(), "%s: the dead letter stays open until it is retried. If a copy replaces it, or it is not needed: %s%s\n",
			db.Name, quote.Command("walferry dlq retry --database %s --discard %s", db.Name, at), sameConfig(cmd))
		return nil
	})
	return cmd
}

// continues is printed after the operator has dead-lettered or skipped an unpublishable event.
const continues = "a running walferry continues within seconds; if none runs, start it"

func dlqSkipCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "skip POSITION",
		Short: "Skip the rest of a transaction that Postgres cannot send",
		Long: "Let the bridge continue after a transaction of which Postgres cannot send a change, for example because\n" +
			"a character does not exist in UTF-8 or a value is too large. The change may be of any published table.\n" +
			"POSITION is what `walferry dlq show` and the log print. Everything before it is published already.\n\n" +
			"Of the rest, the rows that are still in the outbox tables are published now, with the header\n" +
			"walferry-source: table. Rows that cannot be sent are named. Everything else that follows in that\n" +
			"transaction is lost: logical messages, and rows that have been deleted.\n\n" +
			"The bridge of the database must have halted. Needs SELECT on the outbox tables. If the command is\n" +
			"interrupted, run it again. Fails with exit code 1 if Postgres can send the transaction, and with 64 if\n" +
			"the command line is wrong.",
		Example: "  walferry dlq skip 7312345678901234567/1/0/15A1DB3/2",
	}
	report := reportFlag(cmd)
	atPosition(cmd, func(ctx context.Context, cfg *config.Config, db config.Database, at event.Position) error {
		if db.Polls() {
			return &usageError{errors.New("dlq skip is for transactions in the WAL: with source: poll, correct the row or delete it, or use `walferry dlq add`")}
		}
		err := recovering(cfg, db, *report, cmd.OutOrStdout(), func(o recovery.Options) (*recovery.Report, error) {
			return recovery.Skip(ctx, o, at)
		})
		if err == nil {
			printf(cmd.OutOrStdout(), "%s: %s\n", db.Name, continues)
		}
		return err
	})
	return cmd
}

// atPosition sets up cmd to parse its argument as an event position and call do for the selected database. The context of do expires after --timeout.
func atPosition(cmd *cobra.Command, do func(ctx context.Context, cfg *config.Config, db config.Database, at event.Position) error) {
	path, name := configFlag(cmd), databaseFlag(cmd)
	timeout := cmd.Flags().Duration("timeout", 5*time.Minute, "give up after this `duration`")
	cmd.Args = oneArg
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		at, err := position(args[0])
		if err != nil {
			return &usageError{err}
		}
		cfg, db, err := chosenOne(*path, *name, needsState)
		if err != nil {
			return err
		}
		ctx, stop := within(cmd, *timeout)
		defer stop()
		return do(ctx, cfg, db, at)
	}
}
