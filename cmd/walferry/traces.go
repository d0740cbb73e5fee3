package main

import (
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/tracing"
)

// traceCommands gives the commands that publish a tracer, if the environment asks for one. The caller must call end before the process exits.
// A mistake in the OTEL_* variables fails only `config validate`, because platforms set them for all programs alike.
func (p *process) traceCommands(root *cobra.Command) (end func()) {
	traced := []string{"run", "init", "replay", "recover", "reconcile", "repair", "dlq retry", "dlq skip", "switch-to-wal", "config validate"}
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		name := strings.TrimPrefix(cmd.CommandPath(), root.Name()+" ")
		if !slices.Contains(traced, name) {
			return nil
		}
		settings, err := tracing.FromEnvironment(os.Getenv, name, version)
		log := newLogger(config.Log{Level: "warn", Format: "auto"}, cmd.ErrOrStderr()) // the configuration is not read yet
		switch {
		case err == nil:
		case name == "config validate":
			return &configError{err}
		case settings == nil:
			log.Warn().Err(err).Msg("traces are off; events are not affected")
		default:
			log.Warn().Err(err).Msg("traces use defaults in place of these values")
		}
		if settings != nil {
			p.tracer = tracing.Start(cmd.Context(), settings)
		}
		return nil
	}
	return func() {
		if p.tracer != nil {
			p.tracer.Close()
		}
	}
}
