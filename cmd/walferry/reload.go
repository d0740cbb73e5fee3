package main

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/commands/reload"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/daemon"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/instance"
)

func reloadCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "reload",
		Short: "Make all instances read their configuration again",
		Long: "Ask every running instance to read its own configuration file again, as SIGHUP\n" +
			"does, and print the result of each. The request goes through the store.\n" +
			"--database chooses whose instances are asked; each reloads its whole file.\n\n" +
			"The exit code is 1 if none runs, if one fails or does not answer, or if their\n" +
			"configurations differ afterwards.",
		Example: "  walferry reload\n  walferry reload --json",
		Args:    noArgs,
	})
	choiceFlags(cmd)
	out, timeout := jsonFlag[[]reload.Result](cmd), timeoutFlag(cmd, time.Minute)
	cmd.RunE = func(*cobra.Command, []string) error {
		cfg, databases, err := chosen(cmd, needsInstances)
		if err != nil {
			return err
		}
		ctx, stop := within(cmd, *timeout)
		defer stop()
		var opened []database.DB
		for _, db := range databases {
			opened = append(opened, cmd.open(cfg, db))
		}
		results := reload.Run(ctx, opened)
		if out.on {
			err = out.print(results)
		} else {
			printReloads(cmd, results, opened, cfg)
		}
		if err == nil && slices.ContainsFunc(results, func(r reload.Result) bool { return !r.OK() }) {
			err = errors.New("not all instances are known to have reloaded the same configuration")
		}
		return err
	}
	return cmd
}

func needsInstances(db database.DB) error {
	if db.Store == nil {
		return errors.New(instance.NoStore + " (hint: send SIGHUP to each, or set `state: {store: postgres}`)")
	}
	return nil
}

func printReloads(cmd *command, results []reload.Result, databases []database.DB, cfg *config.Config) {
	var errs shownErrors
	for n, r := range results {
		w := cmd.advisor.text(fitted(cmd.OutOrStdout()), r.Database)
		for _, step := range r.Steps {
			sayTo(cmd.advisor.text(fitted(cmd.ErrOrStderr()), r.Database), r.Database)(step)
		}
		own := config.Fingerprint(cfg, databases[n].Database)
		for _, a := range r.Instances {
			printf(w, "%s: %s: %s, configuration %s", r.Database, a.Name(), a.Outcome, a.Config)
			switch {
			case a.Reason != "":
				printf(w, ": %s", a.Reason)
			case a.Version == version && a.Config != own:
				printf(w, ": its file differs from that of this command, %s", own)
			}
			printf(w, "\n")
		}
		for _, e := range r.Errors {
			printf(w, "%s: %s\n", r.Database, errs.once(strings.TrimPrefix(e, "database "+r.Database+": ")))
		}
	}
}

// hangups returns a channel that gets each SIGHUP. Until the process ends, that signal does not kill it. Signals that come during a reload cause one more.
func hangups() <-chan os.Signal {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGHUP)
	return signals
}

// reloader returns the function that reads the configuration again, or says why it cannot.
func reloader(cmd *command, needs need, until bool) func() (*config.Config, error) {
	path := cmd.Flag("config").Value.String()
	return func() (*config.Config, error) {
		info, err := os.Stat(path)
		switch {
		case until:
			return nil, fmt.Errorf("%w: a run with --until-lsn keeps its configuration", daemon.ErrNoReload)
		case path == fromEnvironment, path == fromStdin, err == nil && !info.Mode().IsRegular():
			return nil, fmt.Errorf("%w: it came from %s, and only a file can be read again (hint: restart walferry)", daemon.ErrNoReload, sourceName(path))
		}
		return loadForAll(cmd, needs)
	}
}
