package main

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/config"
)

// databaseNames returns the names of the configured databases, for shell completion.
func (p *process) databaseNames(c *cobra.Command, _ []string, _ string) (names []string, _ cobra.ShellCompDirective) {
	cfg, err := loadConfig(p.newCommand(c))
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	for _, db := range cfg.Databases {
		names = append(names, db.Name)
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

// savedNames reads the names of saved checkpoints from Kafka, for shell completion of an argument or a flag value.
func (p *process) savedNames(c *cobra.Command, args []string, _ string) (names []string, _ cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	cmd := p.newCommand(c)
	cfg, databases, err := chosen(cmd, needsState)
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	const patience = 3 * time.Second // short, because the user is waiting at a shell prompt
	err = forEach(cmd, databases, patience, func(ctx context.Context, db config.Database) error {
		positions, err := replay.ReadPositions(ctx, cmd.open(cfg, db))
		if err != nil {
			return err
		}
		for _, s := range positions.Saved {
			names = append(names, s.Name)
		}
		return nil
	})
	if err != nil && names == nil {
		return nil, cobra.ShellCompDirectiveError
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

// completeFiles lets the shell offer file names where the help of cmd or of a subcommand asks for a file or a directory.
func completeFiles(cmd *cobra.Command) {
	files := cobra.FixedCompletions(nil, cobra.ShellCompDirectiveDefault)
	if strings.HasSuffix(cmd.Use, " FILE") {
		cmd.ValidArgsFunction = files
	}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if value, _ := pflag.UnquoteUsage(f); value == "file" || value == "directory" {
			_ = cmd.RegisterFlagCompletionFunc(f.Name, files) // it fails only if the flag has one
		}
	})
	for _, sub := range cmd.Commands() {
		completeFiles(sub)
	}
}
