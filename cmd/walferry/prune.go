package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/commands/prune"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/input"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/state"
)

type pruneResult struct {
	Database string         `json:"database"`
	OK       bool           `json:"ok"`
	DryRun   bool           `json:"dry_run"`
	Tables   []prune.Result `json:"tables"`
}

func pruneCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "prune",
		Short: "Delete old outbox rows that are known to be delivered",
		Long: "Delete outbox rows that are older than --keep, in small transactions, and drop partitions that can hold only such rows. The age of a " +
			"row comes from its id, if that is a UUIDv7, or from outbox.time_column.\n\n" +
			"Rows of open dead letters are kept, and so are rows that are not known to be delivered. The output says what to do about them. After a " +
			"gap, nothing is deleted. Closed dead letters of that age lose their payloads as by `walferry dlq purge`, if walferry has the right.\n\n" +
			"walferry must be running. The role needs SELECT and DELETE on the tables, and must own partitioned tables. " +
			"Otherwise, pass the DSN of the tables' owner as --admin-dsn. Do not use a superuser, because the triggers of the tables run with that role.",
		Example: "  walferry prune --keep 7d --dry-run\n" +
			"  walferry prune --keep 7d",
		Args: noArgs,
	})
	choiceFlags(cmd)
	admin := adminFlags(cmd)
	cmd.Flag("admin-dsn").Usage = "`DSN` of the tables' owner, if walferry's role may not delete; to hide its password, set WALFERRY_ADMIN_DSN"
	cmd.Flag("admin-dsn-file").Usage = "`file` that contains the owner's DSN"
	var o prune.Options
	keep := cmd.Flags().String("keep", "", "keep rows that are younger than this `duration`, such as 7d or 12h; required")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "change nothing: check the permissions, and count what would be deleted")
	cmd.Flags().DurationVar(&o.Timeout, "timeout", 5*time.Minute, "maximum `duration` of the wait for the running walferry")
	out := jsonFlag[[]pruneResult](cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if o.Keep, _ = input.Duration(*keep); o.Keep <= 0 {
			return &usageError{fmt.Errorf("--keep must be a positive duration such as 7d or 12h, not %s", shown(*keep))}
		}
		cfg, databases, err := chosen(cmd, needsState)
		if err != nil {
			return err
		}
		administrator, err := admin(databases)
		if err != nil {
			return err
		}
		var results []pruneResult
		err = forEach(cmd, databases, noLimit, func(ctx context.Context, db config.Database) error {
			progress := newProgress(db.Name)
			defer progress.end()
			o.DB = withOwner(ctx, cmd.openLogging(progress.stderr(), cfg, db), administrator)
			o.Say = progress.say(textOut(cmd))
			o.Progress = progress.show
			r := pruneResult{Database: db.Name, DryRun: o.DryRun, Tables: []prune.Result{}}
			o.Pruned = func(table prune.Result) { r.Tables = append(r.Tables, table) }
			failed := checkFile(ctx, cmd, cfg, db, fileUse{requires: database.OwnDeployment, timeout: o.Timeout})
			if failed == nil {
				failed = prune.Run(ctx, o)
			}
			r.OK = failed == nil
			results = append(results, r)
			return failed
		})
		return errors.Join(err, out.print(results))
	}
	return cmd
}

// withOwner is withAdmin for the owner of the outbox tables. If that role has no right on the state in Postgres, walferry's own role opens it.
func withOwner(ctx context.Context, db database.DB, owner *pgx.ConnConfig) database.DB {
	asOwner := withAdmin(db, owner)
	if _, hasTables := db.Store.(state.Tables); owner == nil || !hasTables {
		return asOwner
	}
	if _, err := asOwner.ReadCheckpoint(ctx); readers.LacksRight(err) {
		db.Admin = owner
		db.PG.Way = asOwner.PG.Way
		return db
	}
	return asOwner
}
