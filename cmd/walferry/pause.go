package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/pause"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/input"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/source"
)

// maxReason limits --reason, in bytes.
const maxReason = 200

func pauseCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "pause",
		Short: "Stop publishing on all instances",
		Long: "Make all instances stop publishing until `walferry resume`, and wait until they have stopped. The processes keep running. The pause is " +
			"stored next to the checkpoint, so it survives a restart.\n\n" +
			"Events wait in Postgres meanwhile, and the slot keeps their WAL. Watch its size with `walferry status`. Commands such as replay can " +
			"still publish.",
		Example: "  walferry pause --reason 'new brokers, until noon'\n" +
			"  walferry pause --database shop",
		Args: noArgs,
	})
	choiceFlags(cmd)
	reason := cmd.Flags().String("reason", "", "`text` to show in the status, on the page and in the log")
	timeout := cmd.Flags().Duration("timeout", time.Minute, "maximum `duration` of the wait; the pause stays in effect afterwards")
	runWithTranscript(cmd, func(t *transcript, _ []string) error {
		if len(*reason) > maxReason || input.HasPassword(*reason) {
			return &usageError{fmt.Errorf("--reason must have at most %d bytes, and no password", maxReason)}
		}
		cfg, databases, err := chosen(cmd, needsStore)
		if err != nil {
			return err
		}
		var stored []config.Database
		err = forEach(cmd, databases, *timeout, func(ctx context.Context, db config.Database) error {
			if err := checkFile(ctx, cmd, cfg, db, fileUse{requires: database.OwnValuesIfKnown}); err != nil {
				return t.end(db.Name, err)
			}
			replay, err := pause.Begin(ctx, cmd.open(cfg, db), *reason)
			if err == nil {
				stored = append(stored, db)
			}
			if err == nil && replay != nil {
				t.say(db.Name)("took over the pause of replay " + replay.ID + ", which will not end it")
			}
			return t.end(db.Name, bridge.Explain(db.Name, err))
		})
		if errors.Is(err, errInterrupted) {
			return err
		}
		waitErr := forEach(cmd, stored, *timeout, func(ctx context.Context, db config.Database) error {
			o := cmd.open(cfg, db)
			if err := pause.AwaitEffect(ctx, o); err != nil {
				return t.end(db.Name, bridge.Explain(db.Name, err))
			}
			t.say(o.Database.Name)("paused: no walferry publishes its events until `walferry resume`")
			if limit := pause.IdleLimit(ctx, o); limit > 0 {
				t.say(o.Database.Name)(fmt.Sprintf("keep `walferry run` running: without it, Postgres invalidates the slot within %s (idle_replication_slot_timeout)",
					limit))
			}
			return nil
		})
		return errors.Join(err, waitErr)
	})
	return cmd
}

// oneLook is the time for a look at a resumed database, if the wait for an earlier one has used up --timeout.
const oneLook = time.Second

func resumeCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "resume",
		Short: "Continue publishing after a pause",
		Long:  "End the pause, and show which instance continues. If no instance is running, the next one starts without the pause.",
		Example: "  walferry resume\n" +
			"  walferry resume --database shop",
		Args: noArgs,
	})
	choiceFlags(cmd)
	wait := cmd.Flags().Duration("timeout", 10*time.Second, "maximum `duration` of the wait for an instance to continue")
	aliasFlag(cmd, "wait", "timeout")
	runWithTranscript(cmd, func(t *transcript, _ []string) error {
		cfg, databases, err := chosen(cmd, needsStore)
		if err != nil {
			return err
		}
		before := map[string]source.Hold{}
		var resumed []config.Database
		err = forEach(cmd, databases, time.Minute, func(ctx context.Context, db config.Database) error {
			if err := checkFile(ctx, cmd, cfg, db, fileUse{requires: database.OwnValuesIfKnown}); err != nil {
				return t.end(db.Name, err)
			}
			o := cmd.open(cfg, db)
			before[db.Name] = pause.Hold(ctx, o)
			ended, err := pause.End(ctx, o)
			switch {
			case err != nil:
			case ended != nil:
				resumed = append(resumed, db)
				if ended.Replay != nil {
					t.say(db.Name)("warning: replay " + ended.Replay.ID + " is not complete, so keys can end with old values. " +
						ended.Replay.Command() + " pauses again, and completes it")
				}
			default:
				t.say(db.Name)("is not paused")
			}
			return t.end(db.Name, bridge.Explain(db.Name, err))
		})
		if errors.Is(err, errInterrupted) {
			return err
		}
		deadline := time.Now().Add(*wait) // all bridges start at once, so their waits overlap
		waitErr := forEach(cmd, resumed, noLimit, func(ctx context.Context, db config.Database) error {
			ctx, cancel := context.WithTimeout(ctx, max(time.Until(deadline), min(*wait, oneLook)))
			defer cancel()
			switch holder, taken := pause.AwaitBridge(ctx, cmd.open(cfg, db), before[db.Name]); {
			case taken:
				t.say(db.Name)(fmt.Sprintf("resumed: %s is publishing", holder))
			case holder != "":
				t.say(db.Name)(fmt.Sprintf("resumed, but %s has not released the source, and may hang: `walferry status` says whether events move", holder))
			default:
				t.say(db.Name)("resumed, but no walferry was seen to continue: `walferry status` says whether one runs")
			}
			return nil
		})
		return errors.Join(err, waitErr)
	})
	return cmd
}

// needsStore asks for a place that can keep a pause.
func needsStore(db database.DB) error {
	if db.Store == nil {
		return errors.New("a pause is stored beside the checkpoint, and this configuration has none (hint: set `state: {store: postgres}`, or stop walferry instead)")
	}
	return nil
}
