package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/commands/switchover"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/quote"
)

type switchResult struct {
	Database    string `json:"database"`
	DryRun      bool   `json:"dry_run"`
	Slot        string `json:"slot"`
	Publication string `json:"publication"`
}

func switchCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "switch-to-wal",
		Short: "Switch from polling to a replication slot",
		Long: "Switch a database from polling to the WAL while services keep writing. No event is lost or repeated, and events with the same key keep " +
			"their order.\n\n" +
			"The command creates the publication, stops the polling permanently, creates the slot, and publishes the pending rows. It then prints " +
			"what to change in the configuration. Events wait until you start `walferry run` with that change. From then on, rows are neither marked " +
			"nor deleted.\n\n" +
			"This needs wal_level = logical, and a connection without a pooler. With --admin-dsn, the administrator creates the publication and " +
			"gives walferry's role REPLICATION. If the command is interrupted, run it again; this may repeat events.",
		Example: "  walferry switch-to-wal --dry-run\n" +
			"  walferry switch-to-wal --admin-dsn postgres://postgres@127.0.0.1/",
		Args: noArgs,
	})
	choiceFlags(cmd)
	admin := adminFlags(cmd)
	var o switchover.Options
	cmd.Flags().StringVar(&o.Publication, "publication", "walferry", "`name` of the publication; it is created if it does not exist")
	cmd.Flags().BoolVar(&o.WithoutFailover, "slot-without-failover", false, "create the slot as the option slot_without_failover does, for Patroni")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "change nothing: check the server, the permissions and the pending rows, and print the next steps")
	cmd.Flags().DurationVar(&o.Timeout, "timeout", time.Minute, "maximum `duration` of each wait; after a timeout, polling continues")
	result := jsonFlag[switchResult](cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		switch p := o.Publication; {
		case p == "" || len(p) > 63 || quote.Text(p) != p:
			return &usageError{errors.New("--publication must be a name of 1 to 63 bytes without control characters")}
		case o.Timeout <= 0:
			return &usageError{errors.New("--timeout must be positive")}
		}
		cfg, db, err := chosenOne(cmd, needsNothing)
		if err != nil {
			return err
		}
		if !db.Polls() {
			return &configError{fmt.Errorf("database %s has no source: poll (hint: if you have just removed that, put it back: this command says when to change the file)", db.Name)}
		}
		administrator, err := admin([]config.Database{db})
		if err != nil {
			return err
		}
		out := textOut(cmd)
		if config.For(cfg, db).Sink.File == "-" {
			out = textErr(cmd)
		}
		o.Say = sayTo(out, db.Name)
		o.DB = cmd.open(cfg, db)
		o.DB.Reporter = briefly(o.Say)
		o.DB = withAdmin(o.DB, administrator)
		ctx, stop := untilSignalled(cmd.Context())
		defer stop()
		if err := checkFile(ctx, cmd, cfg, db, fileUse{requires: database.AnyFile, delivers: true}); err != nil {
			return err
		}
		cutover, err := switchover.Run(ctx, o)
		if err == nil {
			printChanges(out, &o, cutover)
			err = result.print(switchResult{db.Name, o.DryRun, cutover.Slot, cutover.Publication})
		}
		return err
	}
	return cmd
}

// printChanges says what the configuration needs after the switch.
func printChanges(w io.Writer, o *switchover.Options, b *switchover.Cutover) {
	if slices.ContainsFunc(o.DB.Database.Outbox, func(t config.Outbox) bool { return t.Progress.Marks() }) {
		o.Say("warning: with the WAL, rows are no longer marked or deleted, so start no other relay")
		o.Say("warning: with the WAL, each INSERT is published, whatever its status, and no UPDATE is")
	}
	when := "next:"
	if o.DryRun {
		when = "next: run this without --dry-run. After the switch,"
	}
	printf(w, "%s change database %s in the configuration. Replace `source: poll` by:\n\n    slot: %s\n    publication: %s\n", when, o.DB.Database.Name, b.Slot, strconv.Quote(b.Publication))
	if o.WithoutFailover {
		printf(w, "    slot_without_failover: true\n")
	}
	printf(w, "\nRemove `poll` and each `progress`, if it has them.\n")
	for _, t := range o.DB.Database.Outbox {
		if !t.Progress.Marks() && t.OrderColumn == config.SnapshotOrder {
			printf(w, "In `outbox`, the entry of table %s needs `order_column: %s`.\n", t.Table, t.OrderColumn)
		}
	}
	if o.DB.Store == nil { // as in the quick start
		printf(w, "If you also replace `sink` with a broker, run `walferry repair --backfill`.\n")
	}
	printf(w, "Then start `walferry run`. Until then events wait, and Postgres keeps its WAL.\n")
}
