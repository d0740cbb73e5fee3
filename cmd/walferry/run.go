package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/daemon"
)

func runCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "run",
		Short: "Publish the outbox events of every configured database until stopped",
		Long: "Publish the outbox events of every configured database.\n\n" +
			"The first SIGTERM or SIGINT stops walferry gracefully: it reads an open transaction to its COMMIT, waits for the broker\n" +
			"up to drain_timeout, and confirms the LSN to Postgres. A signal more than a second later kills it. Neither loses an event.\n\n" +
			"`walferry reload` or SIGHUP reloads the file. An invalid file changes nothing, and unchanged databases are not interrupted.\n\n" +
			"If an event can never be published, the bridge of its database halts before it. It continues after a decision with\n" +
			"`walferry dlq`. With --exit-on-poison or --until-lsn, that bridge ends instead. When all have ended, walferry exits with 65.\n\n" +
			"With --recover, walferry recovers a slot that is lost or was dropped, and continues. docs/guides/high-availability.md says where that is exact.\n" +
			"Rows that were deleted meanwhile and logical messages are lost, and the log says so. It also survives a reset of the database\n" +
			"if the outbox is empty. Otherwise it exits, and `walferry repair` asks whether to publish the rows.",
		Example: "  walferry run --config walferry.yaml\n" +
			"  walferry run --recover      # replace a lost slot automatically\n" +
			"  walferry run --adopt-slot   # once, for a new broker or another program's slot\n" +
			"  walferry run --until-lsn \"$(psql -Atc 'select pg_current_wal_lsn()')\"",
		Args: noArgs,
	})
	configFlag(cmd)
	adminListenFlag(cmd)
	until := cmd.Flags().String("until-lsn", "", "exit 0 as soon as everything up to this `LSN` is confirmed, also by another walferry (one database only)")
	var o bridge.Options
	recovers := cmd.Flags().Bool("recover", false, "if the slot is lost, publish the rows that it has not sent, create a new one, and continue; a poller continues after a failover that has lost commits")
	cmd.Flags().BoolVar(&o.AdoptSlot, "adopt-slot", false, "accept another kind of destination; without a checkpoint, start at the slot's position, and check no earlier event")
	cmd.Flags().BoolVar(&o.AcceptGap, "accept-gap", false, "continue once after a gap, without its events; to publish them, run walferry repair instead")
	exits := cmd.Flags().Bool("exit-on-poison", false, "do not wait for a decision about an event that can never be published: exit with 65")
	cmd.RunE = func(*cobra.Command, []string) error {
		hangup := hangups()
		cfg, err := loadForAll(cmd, needsStateIf(*recovers))
		if err != nil {
			return err
		}
		if *until != "" {
			end, err := lsnFlag("--until-lsn", *until)
			if err != nil {
				return &usageError{err}
			}
			o.Until = end.CommitLSN
			if !hasLSNs(cfg.Databases[0]) {
				return &usageError{errors.New("--until-lsn needs the WAL, and the source is poll: `walferry status` says how many rows wait")}
			}
			if len(cfg.Databases) != 1 {
				return &usageError{fmt.Errorf("--until-lsn needs one database, the configuration has %d", len(cfg.Databases))}
			}
		}
		growthFor(cfg).apply()
		ctx, stop := untilSignalled(cmd.Context())
		defer stop()
		o.AwaitDecisions = *until == "" && !*exits
		return run(ctx, cfg, cmd.advisor, daemon.Options{
			Entries: cmd.entries, Bridge: o, Recover: *recovers, Version: version, Commit: commit, Tracer: cmd.tracer,
			Reload: hangup, Load: reloader(cmd, needsStateIf(*recovers), *until != ""),
		})
	}
	return cmd
}

// run runs the bridges until all have ended, and shows their progress.
func run(ctx context.Context, cfg *config.Config, a *advisor, o daemon.Options) error {
	line := newLiveLine()
	terminal := line.terminal != nil
	if slices.ContainsFunc(cfg.Databases, func(db config.Database) bool { return abilities(cfg, db).Sink.File == "-" }) {
		line = &liveLine{} // disable the status line, which would mix with the events on standard output
	}
	stderr := line.above(os.Stderr)
	log := newLogger(cfg.Log, stderr).Output(rewriter{logWriter(cfg.Log, stderr), a.logLine})
	o.Bridge.Log = log
	for _, w := range cfg.Warnings() {
		log.Warn().Msg(w)
	}
	d, err := daemon.Open(ctx, cfg, o)
	if err != nil {
		return err
	}
	defer d.Close()
	log.Info().Str("version", version).Int("databases", len(cfg.Databases)).Str("delivery", deliveries(cfg)).Str("admin", cfg.Admin.Listen).Msg("walferry starts")

	following, end := context.WithCancel(context.WithoutCancel(ctx))
	var follower sync.WaitGroup
	follower.Go(func() { follow(following, ctx, line, d.Statuses, destination(cfg), longestDrain(cfg), log) })
	err = d.Run(ctx)
	end()
	follower.Wait()
	d.ShowLoss(ctx)
	if err != nil {
		if terminal && !o.Recover {
			return &loggedError{err}
		}
		return err
	}
	log.Info().Int64("events", sum(d.Statuses()).events).Msg("walferry stopped")
	return nil
}

// destination names where events are published.
func destination(cfg *config.Config) string {
	return distinct(cfg, " or ", func(db config.Database) string { return abilities(cfg, db).Broker.Traits().Name })
}

// deliveries lists the values of the option delivery.
func deliveries(cfg *config.Config) string {
	return distinct(cfg, ", ", func(db config.Database) string { return config.For(cfg, db).Delivery })
}

// distinct joins the different texts that describe gives for the databases.
func distinct(cfg *config.Config, separator string, describe func(config.Database) string) string {
	var texts []string
	for _, db := range cfg.Databases {
		if text := describe(db); !slices.Contains(texts, text) {
			texts = append(texts, text)
		}
	}
	return strings.Join(texts, separator)
}

// longestDrain returns the largest drain_timeout of all databases: how long a shutdown may wait for events in flight to be acknowledged.
func longestDrain(cfg *config.Config) (longest time.Duration) {
	for _, db := range cfg.Databases {
		longest = max(longest, db.DrainTimeout)
	}
	return longest
}

// loggedError wraps an error that has already been logged to the terminal, so that it is not printed again on exit.
type loggedError struct{ err error }

func (e *loggedError) Error() string { return e.err.Error() }
func (e *loggedError) Unwrap() error { return e.err }
