package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
)

const initLong = "Create whatever is missing: the outbox tables, the publication, the replication slot and the first checkpoint. It is safe to run init " +
	"again. `walferry drop` undoes it. A table with `external: true` is not created: run your migration first.\n\n" +
	"There are three ways to get the necessary permissions:\n\n" +
	"  - Pass --admin-dsn. The administrator creates the tables, the publication,\n" +
	"    and walferry's role, which gets REPLICATION and SELECT on the tables.\n" +
	"    One DSN serves several databases if they have the same host and port.\n" +
	"  - Run the SQL of --print in a migration, and then run init. If the migration\n" +
	"    may not create walferry's role, it warns, and init needs --admin-dsn.\n" +
	"  - Use one role that owns the tables and has REPLICATION, such as a superuser.\n\n" +
	"A new slot sends only rows that are written after it was created. If a table already has rows, choose --backfill to publish them first, " +
	"or --no-backfill. In a terminal, walferry asks.\n\n" +
	"After an upgrade or a move of Postgres, use --backfill --accept-gap. With the audit, that publishes only the rows that may be missing.\n\n" +
	"If Postgres does not accept connections yet, init waits for it until --timeout.\n\n" +
	"With source: poll, init creates the schema walferry_poll instead of a publication and a slot. All rows that are not marked as sent will " +
	"be published."

const initExample = "  walferry init --admin-dsn postgres://postgres@127.0.0.1/\n" +
	"  walferry init --print > outbox.sql\n" +
	"  walferry init --backfill --where \"status IS DISTINCT FROM 'sent'\""

func initCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:     "init",
		Short:   "Create the outbox table, the publication and the slot",
		Long:    initLong,
		Example: initExample,
		Args:    noArgs,
	})
	choiceFlags(cmd)
	admin := adminFlags(cmd)
	onlyPrint := cmd.Flags().Bool("print", false, "change nothing: print the SQL for role, tables and publication")
	acceptGap := cmd.Flags().Bool("accept-gap", false, "replace a lost slot without publishing the events that it missed; repair can do that later")
	adoptSlot := cmd.Flags().Bool("adopt-slot", false, "prepare another kind of destination for the slot that exists; the next run needs this flag too")
	backfill := cmd.Flags().Bool("backfill", false, "also publish the rows that the tables already have; the slot must not exist yet")
	where := cmd.Flags().String("where", "", "with --backfill: publish only the rows that meet this SQL `condition`")
	noBackfill := cmd.Flags().Bool("no-backfill", false, "leave out the rows that are older than the slot: no repair publishes them")
	ifNew := cmd.Flags().Bool("if-new", false, "ignore --backfill and --no-backfill for a database that is set up, so that a script can repeat the command")
	subscribersReady := subscribersFlag(cmd)
	report := reportFlag(cmd)
	timeout := cmd.Flags().Duration("timeout", time.Minute, "give up after this `duration`; a backfill has no limit unless this is given")
	runWithTranscript(cmd, func(t *transcript, _ []string) error {
		if err := checkInitFlags(cmd, *backfill, *noBackfill, *where); err != nil {
			return err
		}
		needs := needsNothing
		if *backfill {
			needs = needsCheckpoint
		}
		cfg, databases, err := chosen(cmd, needs)
		if err != nil {
			return err
		}
		if *onlyPrint {
			return printSQL(cmd, cfg, databases, *subscribersReady)
		}
		administrator, err := admin(databases)
		if err != nil {
			return err
		}
		var slots []config.Database // those that are ready, and have a slot
		next := afterInit{adoptsSlot: *adoptSlot}
		twice := config.PublishedTwice(cfg)
		err = forEach(cmd, databases, noLimit, func(ctx context.Context, db config.Database) error {
			if warning := twice[db.Name]; warning != "" {
				t.say(db.Name)("warning: it " + warning)
			}
			o := cmd.open(cfg, db)
			o.AcceptGap = *acceptGap
			o.AdoptSlot = *adoptSlot
			o.Reporter = t.reporter(db.Name)
			o = withAdmin(o, administrator)
			finish := func(err error) error {
				if err == nil {
					ctx, stop := withLimit(ctx, *timeout)
					defer stop()
					setup.Register(ctx, o, *subscribersReady, t.say(db.Name))
				}
				return t.end(db.Name, err)
			}
			if err := checkPostgres(ctx, t, o, *subscribersReady, *timeout); err != nil {
				return finish(err)
			}
			if db.Polls() {
				return finish(initPolled(ctx, t, o, *noBackfill, *ifNew, *where, *timeout))
			}
			var err error
			older := olderUndecided
			switch {
			case *backfill:
				older = olderPublished
			case *noBackfill:
				older = olderLeftOut
			case !*acceptGap && needsCheckpoint(o) == nil:
				if older, err = askForBackfill(ctx, cmd, o, *timeout); err != nil {
					return finish(err)
				}
			}
			err = initDatabase(ctx, cmd, t, cfg, o, older, *where, *report, *timeout)
			if *ifNew && errors.Is(err, recovery.ErrSlotExists) {
				err = initDatabase(ctx, cmd, t, cfg, o, olderUndecided, "", "", *timeout)
			}
			if err := finish(err); err != nil {
				return err
			}
			slots = append(slots, db)
			next.inspect(ctx, cmd.open(cfg, db), *timeout, t.say(db.Name)) // without the administrator, as a bridge starts
			if db.RetentionSlot() == "" {
				o.Detail(noRetention)
			}
			return nil
		})
		if err != nil {
			noteSlots(cmd, slots)
			return err
		}
		printf(textOut(cmd), "next: %s\n", next.step())
		return nil
	})
	return cmd
}

func subscribersFlag(cmd *command) *bool {
	return cmd.Flags().Bool("subscribers-ready", false, "create tables even if somebody else's publication will contain them; its subscribers must have them")
}

// checkPostgres waits for the server, and makes sure that no new table stops a subscriber.
func checkPostgres(ctx context.Context, t *transcript, db database.DB, subscribersReady bool, timeout time.Duration) error {
	ctx, stop := withLimit(ctx, timeout)
	defer stop()
	say := t.say(db.Database.Name)
	if err := setup.AwaitPostgres(ctx, db, say); err != nil || subscribersReady {
		return err
	}
	return setup.CheckSubscribers(ctx, db, say)
}

func printSQL(cmd *command, cfg *config.Config, databases []config.Database, subscribersReady bool) error {
	sql, err := setup.Script(cfg, databases, subscribersReady)
	if err != nil {
		return &configError{err}
	}
	printRaw(cmd.OutOrStdout(), sql)
	return nil
}

// initPolled sets up a database with source: poll. That publishes all pending rows, so --backfill changes nothing.
func initPolled(ctx context.Context, t *transcript, db database.DB, noBackfill, ifNew bool, where string, timeout time.Duration) error {
	switch {
	case where != "":
		return &usageError{errors.New("--where does not work with source: poll: outbox.progress says which rows are published")}
	case noBackfill && slices.ContainsFunc(db.Database.Outbox, func(t config.Outbox) bool { return t.Progress.Marks() }):
		return &usageError{errors.New("--no-backfill does not work with rows that are marked or deleted: mark or delete those that are not to be published")}
	}
	ctx, stop := withLimit(ctx, timeout)
	defer stop()
	if ifNew {
		return setup.PollIfNew(ctx, db, noBackfill, t.say(db.Database.Name))
	}
	return setup.Poll(ctx, db, noBackfill, t.say(db.Database.Name))
}

func checkInitFlags(cmd *command, backfill, noBackfill bool, where string) error {
	switch {
	case cmd.Flags().Changed("print") && cmd.Flags().Changed("json"):
		return &usageError{errors.New("--print prints SQL, so it cannot be combined with --json")}
	case backfill && noBackfill:
		return &usageError{errors.New("choose one of --backfill and --no-backfill")}
	case cmd.Flags().Changed("where") && (!backfill || strings.TrimSpace(where) == ""):
		return &usageError{errors.New(`--where needs --backfill and a condition, as in --backfill --where "status IS DISTINCT FROM 'sent'"`)}
	}
	return nil
}

const noRetention = "no WAL is kept for replays, because retain is not set: `walferry replay --from-table` replays the rows that the tables still hold"

// noteSlots names the slots of the databases that are ready, although another has failed.
func noteSlots(cmd *command, ready []config.Database) {
	for _, db := range ready {
		printf(textErr(cmd), "%s: slot %s exists, and makes Postgres keep WAL until walferry runs. `walferry drop --database %[1]s` removes it\n", db.Name, db.Slot)
	}
}

// olderRows is what the user wants for the rows that are older than the slot.
type olderRows int

const (
	olderUndecided olderRows = iota
	olderPublished
	olderLeftOut
)

func initDatabase(ctx context.Context, cmd *command, t *transcript, cfg *config.Config, db database.DB, older olderRows, where, report string, timeout time.Duration) error {
	if older == olderPublished && !cmd.Flags().Changed("timeout") {
		timeout = 0 // no timeout, because a backfill may have to read a large table
	}
	ctx, stop := withLimit(ctx, timeout)
	defer stop()
	switch older {
	case olderUndecided:
		return setup.Run(ctx, db, t.say(db.Database.Name))
	case olderLeftOut:
		return setup.LeaveOut(ctx, db, t.say(db.Database.Name))
	}
	progress := newProgress(db.Database.Name)
	say := t.keep(db.Database.Name, progress.say(textOut(cmd)))
	o := recovery.Options{DB: cmd.openLogging(progress.stderr(), cfg, db.Database), Say: say}
	o.DB.Reporter = db.Reporter
	result, err := recovering(progress, o, report, func(r recovery.Options) (*recovery.Report, error) {
		r.DB = withAdmin(r.DB, db.Admin)
		r.DB.AdoptSlot = db.AdoptSlot
		r.DB.AcceptGap, r.Where = db.AcceptGap, where
		return setup.Backfill(ctx, r)
	})
	if err == nil {
		o.DB.Detail(result.nextStep()) // the text ends with one step for all databases
	}
	return err
}

// askForBackfill asks the user whether to publish outbox rows written before the slot is created, if there are any.
func askForBackfill(ctx context.Context, cmd *command, db database.DB, timeout time.Duration) (olderRows, error) {
	looking, stop := withLimit(ctx, timeout)
	found, advice, err := setup.OlderRows(looking, db)
	stop()
	if err != nil || len(found) == 0 {
		return olderUndecided, err
	}
	what := strings.Join(found, "; ") + ". A new slot sends only rows that are written after it was created"
	if advice != "" {
		advice = " (hint: " + advice + ")"
	}
	if !isTerminal(os.Stdin) {
		return olderUndecided, &usageError{errors.New(what + ". Choose --backfill, which publishes the older rows first, or --no-backfill" + advice)}
	}
	printf(textOut(cmd), "%s: %s%s.\n", db.Database.Name, what, advice)
	yes, err := confirm(ctx, cmd, "Publish the older rows first?")
	if yes {
		return olderPublished, err
	}
	return olderLeftOut, err
}

// confirm asks a question in the terminal until the answer is yes or no, or ctx ends.
func confirm(ctx context.Context, cmd *command, question string) (bool, error) {
	for answers := bufio.NewReader(cmd.InOrStdin()); ; {
		printf(textOut(cmd), "%s [y/n] ", question)
		var answer string
		var err error
		answered := make(chan struct{})
		go func() {
			answer, err = answers.ReadString('\n')
			close(answered)
		}()
		select {
		case <-answered:
		case <-ctx.Done():
			return false, errors.New("interrupted before an answer") // the goroutine that reads stdin ends when the process exits
		}
		switch strings.ToLower(strings.TrimSpace(answer)) {
		case "y", "yes":
			return true, nil
		case "n", "no":
			return false, nil
		}
		if err != nil {
			return false, fmt.Errorf("read the answer: %w", err)
		}
	}
}
