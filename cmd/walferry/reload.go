package main

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/daemon"
)

// hangups returns a channel that gets each SIGHUP. Until the process ends, that signal does not kill it. Signals that come during a reload cause one more.
func hangups() <-chan os.Signal {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGHUP)
	return signals
}

// reloader returns the function that reads the configuration again, or says why it cannot.
func reloader(path string, needs need, until bool) func() (*config.Config, error) {
	return func() (*config.Config, error) {
		info, err := os.Stat(path)
		switch {
		case until:
			return nil, fmt.Errorf("%w: a run with --until-lsn keeps its configuration", daemon.ErrNoReload)
		case path == fromEnvironment, path == fromStdin, err == nil && !info.Mode().IsRegular():
			return nil, fmt.Errorf("%w: it came from %s, and only a file can be read again (hint: restart walferry)", daemon.ErrNoReload, sourceName(path))
		}
		cfg, _, err := chosen(path, "", needs)
		return cfg, err
	}
}
