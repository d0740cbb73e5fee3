package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/commands/repair"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/wiring"
)

func repairCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "repair",
		Short: "Publish the outbox rows that may be missing, and restore what walferry needs",
		Long: "Publish the outbox rows that are not known to be delivered, and the unsent rows that the audit has found. If its totals do not " +
			"tell which rows those are, their whole period is published. With Kafka " +
			"and JetStream, it reads the topics first, publishes only rows without a record, and also finds rows that the broker has lost. " +
			"Dead letters and rows that you have left out are not published.\n\n" +
			"The command says how many rows it will publish, and how many may be repeats. It then asks for confirmation. Afterwards the audit's alarm " +
			"has ended, an accepted gap is closed, and `walferry prune` may delete the rows. If it is interrupted, run it again.\n\n" +
			"If walferry cannot start, because its slot, publication, table or stored state is missing or replaced, the command restores that instead. " +
			"In that case too, it counts the rows first. If there is no record of which rows were delivered, " +
			"it asks whether to publish them, or needs --backfill or --no-backfill.\n\n" +
			"Otherwise walferry must be running, except with sink.file, where it must be stopped. This needs SELECT on the tables. " +
			"The exit code is 68 if rows are still in doubt afterwards, or with --dry-run if they would be.",
		Example: "  walferry repair --dry-run\n" +
			"  walferry repair --database shop --yes\n" +
			"  walferry repair --no-backfill --yes   # after a restore into staging",
		Args: noArgs,
	})
	choiceFlags(cmd)
	r := &repairing{cmd: cmd, admin: adminFlags(cmd), subscribersReady: subscribersFlag(cmd)}
	cmd.Flags().BoolVar(&r.dryRun, "dry-run", false, "change nothing: only count the rows")
	cmd.Flags().BoolVar(&r.yes, "yes", false, "do not ask for confirmation; required without a terminal")
	cmd.Flags().BoolVar(&r.backfill, "backfill", false, "if walferry cannot start, and has no record of which rows were delivered: publish them")
	cmd.Flags().BoolVar(&r.noBackfill, "no-backfill", false, "in that case, leave the rows out")
	cmd.Flags().DurationVar(&r.timeout, "timeout", 5*time.Minute, "maximum `duration` of each wait for the running walferry or the broker")
	out := jsonFlag[[]*repair.Result](cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if r.backfill && r.noBackfill {
			return &usageError{errors.New("choose one of --backfill and --no-backfill")}
		}
		cfg, databases, err := chosen(cmd, needsCheckpoint)
		if err != nil {
			return err
		}
		r.cfg = cfg
		r.canAsk = !out.on && isTerminal(os.Stdin)
		r.results = []*repair.Result{}

		err = forEach(cmd, databases, noLimit, r.showing(r.restore))
		next := r.publish
		if len(r.results) > 0 {
			next = r.leaveOut
		}
		if !errors.Is(err, errInterrupted) {
			err = errors.Join(err, forEach(cmd, r.intact, noLimit, r.showing(next)))
		}
		if errors.Is(err, errInterrupted) {
			return err
		}
		var incomplete error
		for _, result := range r.results {
			if result.Remaining > 0 {
				incomplete = fmt.Errorf("database %s: %w, or may have", result.Database, errUnsent)
			}
		}
		return cmp.Or(errors.Join(err, out.print(r.results)), incomplete)
	}
	return cmd
}

// repairing is one run of `walferry repair`.
type repairing struct {
	cmd   *command
	cfg   *config.Config
	admin func([]config.Database) (*pgx.ConnConfig, error)

	dryRun, yes          bool
	backfill, noBackfill bool
	timeout              time.Duration
	subscribersReady     *bool
	canAsk               bool

	results     []*repair.Result
	intact      []config.Database // those that need no restoration
	progress    *progress         // of the present database
	mayHaveSent bool              // for the present database
}

// showing adapts a step to forEach: it shows its progress, and keeps its result. A step returns no result if it has nothing to do.
func (r *repairing) showing(step func(context.Context, database.DB) (*repair.Result, error)) func(context.Context, config.Database) error {
	return func(ctx context.Context, db config.Database) error {
		r.progress = newProgress(db.Name)
		r.mayHaveSent = false
		result, err := step(ctx, r.cmd.openLogging(r.progress.stderr(), r.cfg, db))
		r.progress.end()
		switch interrupted := err != nil && ctx.Err() != nil; {
		case interrupted && r.mayHaveSent:
			return fmt.Errorf("%w: run `walferry repair` again, which may repeat the rows that were published so far", errInterrupted)
		case interrupted:
			return fmt.Errorf("%w: nothing was published", errInterrupted)
		}
		if result != nil {
			r.results = append(r.results, result)
		}
		return err
	}
}

// restore lets the bridge of a database start again.
func (r *repairing) restore(ctx context.Context, db database.DB) (*repair.Result, error) {
	use := fileUse{requires: database.OwnDeployment, delivers: true, timeout: r.timeout}
	if err := checkFile(ctx, r.cmd, r.cfg, db.Database, use); err != nil {
		return nil, err
	}
	administrator, err := r.admin([]config.Database{db.Database})
	if err != nil {
		return nil, err
	}
	if db, err = r.withStore(ctx, db); err != nil {
		return nil, err
	}
	say := r.progress.say(textOut(r.cmd))
	db.Reporter = briefly(say)
	o := repair.Restoration{
		Options: recovery.Options{DB: withAdmin(db, administrator), DryRun: r.dryRun, AckTimeout: r.timeout, Say: say, NoteDetail: omit, Progress: r.progress.show},
		Timeout: r.timeout,
		Choice:  r.choiceOfFlags(),
		Choose:  func(why string) (repair.Choice, error) { return r.choose(ctx, why) },
		Agree:   func() error { return r.agree(ctx) },
		Asks:    !r.yes,

		SubscribersReady: *r.subscribersReady,
	}
	result := &repair.Result{Database: db.Database.Name, DryRun: r.dryRun}
	damage, err := r.inspect(ctx, db)
	if administrator != nil && wiring.LacksAccess(err) {
		cause := errors.Unwrap(err)
		result.Restored = cause.Error()
		err = repair.RestoreAccess(ctx, o, cause)
		if err == nil && !r.dryRun {
			use.requires = database.AnyFile // for the warnings that the role could not find before
			err = checkFile(ctx, r.cmd, r.cfg, db.Database, use)
		}
		if err == nil && !r.dryRun {
			damage, err = r.inspect(ctx, db)
		}
	}
	if err != nil {
		return nil, err
	}
	if damage == nil && result.Restored == "" {
		r.intact = append(r.intact, db.Database)
		return nil, nil
	}
	if damage != nil {
		result.Restored = damage.Cause.Error()
		result.Rows, err = repair.Restore(ctx, o, damage)
	}
	if err != nil {
		return nil, err
	}
	say(repair.Summary(ctx, db, damage, result.Rows, r.dryRun))
	result.Repeats = result.Rows
	if !r.dryRun {
		result.Published = result.Rows
	}
	return result, nil
}

// withStore gives a file without a store the checkpoint beside it.
func (r *repairing) withStore(ctx context.Context, db database.DB) (database.DB, error) {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	db, err := db.WithSidecarStore(ctx)
	return db, bridge.Explain(db.Database.Name, err)
}

func (r *repairing) inspect(ctx context.Context, db database.DB) (*source.Damage, error) {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	damage, err := repair.InspectFully(ctx, db)
	return damage, bridge.Explain(db.Database.Name, err)
}

func (r *repairing) publish(ctx context.Context, db database.DB) (*repair.Result, error) {
	say := r.progress.say(textOut(r.cmd))
	if err := needsState(db); err != nil {
		return nil, &configError{fmt.Errorf("the slot shows no gap. To look for other missing rows, %w", err)}
	}
	if r.noBackfill {
		say("--no-backfill leaves no row out, because nothing needs to be restored")
		return &repair.Result{Database: db.Database.Name, DryRun: r.dryRun}, nil
	}
	o := repair.Options{
		Options: resend.Options{DB: db, Timeout: r.timeout, Say: say, Progress: r.progress.show},
		DryRun:  r.dryRun,
		Agree:   func() error { return r.agree(ctx) },
		Asks:    !r.yes,
	}
	if err := repair.RestoreBroker(ctx, r.cfg, o); err != nil {
		return nil, err
	}
	return repair.Run(ctx, o)
}

// leaveOut takes the place of publish after a restoration, when the bridges of the other databases may not run either.
func (r *repairing) leaveOut(_ context.Context, db database.DB) (*repair.Result, error) {
	step := "start walferry, and run `walferry repair`"
	if db.Sink.File != "" {
		step = "run `walferry repair` while walferry is stopped"
	}
	r.progress.say(textOut(r.cmd))("not checked for missing rows, because another database is restored first. After that, " + step)
	return &repair.Result{Database: db.Database.Name, DryRun: r.dryRun, NotChecked: true}, nil
}

func (r *repairing) agree(ctx context.Context) error {
	if !r.yes {
		if !r.canAsk {
			return &usageError{errors.New("nothing was published: add --yes to repair")}
		}
		defer r.progress.pause()()
		agreed, err := confirm(ctx, r.cmd, "Repair?")
		if err != nil {
			return err
		}
		if !agreed {
			return errors.New("nothing was published")
		}
	}
	r.mayHaveSent = true
	return nil
}

func (r *repairing) choiceOfFlags() repair.Choice {
	switch {
	case r.backfill:
		return repair.Backfill
	case r.noBackfill:
		return repair.NoBackfill
	}
	return repair.Undecided
}

func (r *repairing) choose(ctx context.Context, why string) (repair.Choice, error) {
	say := r.progress.say(textOut(r.cmd))
	switch {
	case r.dryRun:
		say(why + ". " + repair.HowToChoose)
		return repair.Undecided, nil
	case !r.canAsk || r.yes:
		return repair.Undecided, &usageError{errors.New("nothing was changed: " + why + ". " + repair.HowToChoose)}
	}
	say(why)
	defer r.progress.pause()()
	publishes, err := confirm(ctx, r.cmd, "Publish these rows? If not, they are left out.")
	if publishes {
		return repair.Backfill, err
	}
	return repair.NoBackfill, err
}
