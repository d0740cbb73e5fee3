package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/input"
	"github.com/walferry/walferry/internal/ops/pause"
	"github.com/walferry/walferry/internal/source"
)

// maxReason limits --reason, in bytes.
const maxReason = 200

func pauseCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "pause",
		Short: "Stop publishing on all instances, until walferry resume",
		Long: "Make every walferry with this configuration stop publishing, in order, and wait until that has happened. The processes keep\n" +
			"running. The pause is stored beside the checkpoint, so it outlasts a restart. Without --database, all databases pause.\n\n" +
			"Events wait in Postgres meanwhile, and a slot keeps their WAL: watch it with `walferry status`.\n" +
			"Commands that publish by themselves, such as replay, are not paused.",
		Example: "  walferry pause --reason 'new brokers, until noon'\n  walferry pause --database shop",
		Args:    noArgs,
	}
	path, name := configFlag(cmd), databaseFlag(cmd)
	reason := cmd.Flags().String("reason", "", "`text` that status, page and log show")
	timeout := cmd.Flags().Duration("timeout", time.Minute, "wait for this `duration` at most; the pause stays")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if len(*reason) > maxReason || input.HasPassword(*reason) {
			return &usageError{fmt.Errorf("--reason must have at most %d bytes, and no password", maxReason)}
		}
		cfg, databases, err := chosen(*path, *name, needsStore)
		if err != nil {
			return err
		}
		ctx, stop := within(cmd, *timeout)
		defer stop()
		stored, err := forEach(cfg, databases, func(o database.DB) (bool, error) { return true, pause.Begin(ctx, o, *reason) })
		_, waitErr := forEach(cfg, stored, func(o database.DB) (bool, error) {
			err := pause.AwaitEffect(ctx, o)
			if err != nil {
				return true, err
			}
			printf(cmd.OutOrStdout(), "%s: paused: no walferry publishes its events until `walferry resume`\n", o.Database.Name)
			if limit := pause.IdleLimit(ctx, o); limit > 0 {
				printf(cmd.OutOrStdout(), "%s: keep `walferry run` running: without it, Postgres invalidates the slot within %s (idle_replication_slot_timeout)\n",
					o.Database.Name, limit)
			}
			return true, nil
		})
		return errors.Join(err, waitErr)
	}
	return cmd
}

func resumeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "resume",
		Short:   "End a pause",
		Long:    "End the pause of all databases, or of one, and say which walferry continues. If none runs, the next one starts without the pause.",
		Example: "  walferry resume\n  walferry resume --database shop",
		Args:    noArgs,
	}
	path, name := configFlag(cmd), databaseFlag(cmd)
	wait := cmd.Flags().Duration("wait", 10*time.Second, "wait for this `duration` at most until a walferry continues")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, databases, err := chosen(*path, *name, needsStore)
		if err != nil {
			return err
		}
		ctx, stop := within(cmd, time.Minute+*wait)
		defer stop()
		before := map[string]source.Hold{}
		resumed, err := forEach(cfg, databases, func(o database.DB) (bool, error) {
			before[o.Database.Name] = pause.Hold(ctx, o)
			ended, err := pause.End(ctx, o)
			if err == nil && !ended {
				printf(cmd.OutOrStdout(), "%s: is not paused\n", o.Database.Name)
			}
			return ended, err
		})
		ctx, cancel := context.WithTimeout(ctx, *wait)
		defer cancel()
		for _, db := range resumed {
			switch holder, taken := pause.AwaitBridge(ctx, options(cfg, db), before[db.Name]); {
			case taken:
				printf(cmd.OutOrStdout(), "%s: resumed: %s has taken the source of its events\n", db.Name, holder)
			case holder != "":
				printf(cmd.OutOrStdout(), "%s: resumed, but %s has never let go of the source, and may hang: `walferry status` says whether events move\n", db.Name, holder)
			default:
				printf(cmd.OutOrStdout(), "%s: resumed, but no walferry was seen to continue: `walferry status` says whether one runs\n", db.Name)
			}
		}
		return err
	}
	return cmd
}

// needsStore asks for a place that can keep a pause.
func needsStore(o database.DB) error {
	if o.Store == nil {
		return errors.New("a pause is stored beside the checkpoint, and this configuration has none (hint: set `state: {store: postgres}`, or stop walferry instead)")
	}
	return nil
}

// forEach calls do for each database, also after an error. It returns those for which do has returned true and no error.
func forEach(cfg *config.Config, databases []config.Database, do func(database.DB) (bool, error)) (done []config.Database, all error) {
	for _, db := range databases {
		ok, err := do(options(cfg, db))
		if all = errors.Join(all, bridge.Explain(db.Name, err)); ok && err == nil {
			done = append(done, db)
		}
	}
	return done, all
}
