package main

import (
	"github.com/spf13/cobra"
)

func configCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "config", Short: "Write or check a configuration file", Example: "  walferry config new\n  walferry config validate",
		Args: noArgs, RunE: help,
	}
	validate := &cobra.Command{
		Use:     "validate",
		Short:   "Check a configuration file and report every mistake in it",
		Example: "  walferry config validate --config walferry.yaml",
		Args:    noArgs,
	}
	path := configFlag(validate)
	validate.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, err := loadConfig(*path)
		if err != nil {
			return err
		}
		for _, w := range cfg.Warnings() {
			printf(cmd.ErrOrStderr(), "warning: %s\n", w)
		}
		printf(cmd.OutOrStdout(), "%s is valid: %d database(s)\n", sourceName(*path), len(cfg.Databases))
		return nil
	}
	cmd.AddCommand(configNewCommand(), fromDebeziumCommand(), validate)
	return cmd
}
