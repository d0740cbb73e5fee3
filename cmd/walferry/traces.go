package main

import (
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/tracing"
)

// traceCommands gives the commands that publish a tracer, if the environment asks for one. The caller must call end before the process exits.
// Other commands ignore the OTEL_* variables, so that a mistake in them does not fail a probe; but `config validate` reports it.
func traceCommands(root *cobra.Command) (end func()) {
	traced := []string{"run", "init", "replay", "recover", "reconcile", "dlq retry", "dlq skip", "switch-to-wal", "config validate"}
	var tracer *tracing.Tracer
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		name := strings.TrimPrefix(cmd.CommandPath(), root.Name()+" ")
		if !slices.Contains(traced, name) {
			return nil
		}
		settings, err := tracing.FromEnvironment(os.Getenv, name, version)
		if err != nil {
			return &configError{err}
		}
		if settings != nil {
			tracer = tracing.Start(cmd.Context(), settings)
			cmd.SetContext(tracing.With(cmd.Context(), tracer))
		}
		return nil
	}
	return func() {
		if tracer != nil {
			tracer.Close()
		}
	}
}
