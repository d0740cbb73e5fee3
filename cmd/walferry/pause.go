package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/input"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/ops/pause"
	"github.com/walferry/walferry/internal/source"
)

// maxReason limits --reason, in bytes.
const maxReason = 200

func pauseCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "pause",
		Short: "Stop publishing on all instances",
		Long: "Make all instances stop publishing until `walferry resume`, and wait until they have stopped. The processes keep running. The pause is " +
			"stored next to the checkpoint, so it survives a restart.\n\n" +
			"Events wait in Postgres meanwhile, and the slot keeps their WAL. Watch its size with `walferry status`. Commands such as replay can " +
			"still publish.",
		Example: "  walferry pause --reason 'new brokers, until noon'\n" +
			"  walferry pause --database shop",
		Args: noArgs,
	}
	path, name := configFlag(cmd), databaseFlag(cmd)
	reason := cmd.Flags().String("reason", "", "`text` to show in the status, on the page and in the log")
	timeout := cmd.Flags().Duration("timeout", time.Minute, "maximum `duration` of the wait; the pause stays in effect afterwards")
	runWithTranscript(cmd, func(t *transcript, _ []string) error {
		if len(*reason) > maxReason || input.HasPassword(*reason) {
			return &usageError{fmt.Errorf("--reason must have at most %d bytes, and no password", maxReason)}
		}
		cfg, databases, err := chosen(*path, *name, needsStore)
		if err != nil {
			return err
		}
		ctx, stop := within(cmd, *timeout)
		defer stop()
		stored, err := t.forEach(cfg, databases, func(o database.DB) (bool, error) { return true, pause.Begin(ctx, o, *reason) })
		_, waitErr := t.forEach(cfg, stored, func(o database.DB) (bool, error) {
			err := pause.AwaitEffect(ctx, o)
			if err != nil {
				return true, err
			}
			t.say(o.Database.Name)("paused: no walferry publishes its events until `walferry resume`")
			if limit := pause.IdleLimit(ctx, o); limit > 0 {
				t.say(o.Database.Name)(fmt.Sprintf("keep `walferry run` running: without it, Postgres invalidates the slot within %s (idle_replication_slot_timeout)",
					limit))
			}
			return true, nil
		})
		return errors.Join(err, waitErr)
	})
	return cmd
}

func resumeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "resume",
		Short: "Continue publishing after a pause",
		Long:  "End the pause, and show which instance continues. If no instance is running, the next one starts without the pause.",
		Example: "  walferry resume\n" +
			"  walferry resume --database shop",
		Args: noArgs,
	}
	path, name := configFlag(cmd), databaseFlag(cmd)
	wait := cmd.Flags().Duration("timeout", 10*time.Second, "maximum `duration` of the wait for an instance to continue")
	aliasFlag(cmd, "wait", "timeout")
	runWithTranscript(cmd, func(t *transcript, _ []string) error {
		cfg, databases, err := chosen(*path, *name, needsStore)
		if err != nil {
			return err
		}
		ctx, stop := within(cmd, time.Minute+*wait)
		defer stop()
		before := map[string]source.Hold{}
		resumed, err := t.forEach(cfg, databases, func(o database.DB) (bool, error) {
			before[o.Database.Name] = pause.Hold(ctx, o)
			ended, err := pause.End(ctx, o)
			if err == nil && !ended {
				t.say(o.Database.Name)("is not paused")
			}
			return ended, err
		})
		ctx, cancel := context.WithTimeout(ctx, *wait)
		defer cancel()
		for _, db := range resumed {
			switch holder, taken := pause.AwaitBridge(ctx, options(cfg, db), before[db.Name]); {
			case taken:
				t.say(db.Name)(fmt.Sprintf("resumed: %s is publishing", holder))
			case holder != "":
				t.say(db.Name)(fmt.Sprintf("resumed, but %s has never let go of the source, and may hang: `walferry status` says whether events move", holder))
			default:
				t.say(db.Name)("resumed, but no walferry was seen to continue: `walferry status` says whether one runs")
			}
		}
		return err
	})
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
func (t *transcript) forEach(cfg *config.Config, databases []config.Database, do func(database.DB) (bool, error)) (done []config.Database, all error) {
	for _, db := range databases {
		ok, err := do(options(cfg, db))
		if all = errors.Join(all, t.end(db.Name, bridge.Explain(db.Name, err))); ok && err == nil {
			done = append(done, db)
		}
	}
	return done, all
}
