package main

import (
	"cmp"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/lib/plural"
)

// validation is the result of `walferry config validate`.
type validation struct {
	Valid    bool     `json:"valid"`
	Error    string   `json:"error,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
}

func configCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use: "config", Short: "Write or check a configuration file", Example: "  walferry config new\n  walferry config validate",
		Args: noArgs, RunE: help,
	})
	cmd.add(configNewCommand(p), fromDebeziumCommand(p), configValidateCommand(p))
	return cmd
}

func configValidateCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:     "validate",
		Short:   "Check a configuration file and report every mistake in it",
		Example: "  walferry config validate --config walferry.yaml",
		Args:    noArgs,
	})
	path, out := configFlag(cmd), jsonFlag[validation](cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		cfg, err := loadConfig(cmd)
		if err != nil {
			return cmp.Or(err, out.print(validation{Error: err.Error()}))
		}
		for _, w := range cfg.Warnings() {
			printf(textErr(cmd), "warning: %s\n", w)
		}
		printf(textOut(cmd), "%s is valid: %s\n", sourceName(*path), plural.Sprintf("%d database{|s}", len(cfg.Databases)))
		return out.print(validation{Valid: true, Warnings: cfg.Warnings()})
	}
	return cmd
}
