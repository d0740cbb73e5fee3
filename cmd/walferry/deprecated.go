package main

import "github.com/spf13/cobra"

// poisonCommand returns the former names of `dlq show` and `dlq add`. The help does not list them, and they name their successors on standard error.
func poisonCommand(p *process) *command {
	show, add := dlqShowCommand(p), dlqAddCommand(p)
	show.Deprecated = "use `walferry dlq show`"
	add.Use, add.Deprecated = "dead-letter EVENT", "use `walferry dlq add`"
	cmd := p.newCommand(&cobra.Command{
		Use: "poison", Short: "The former name of dlq", Deprecated: "use `walferry dlq`",
		Example: "  walferry poison show\n  walferry poison dead-letter 7312345678901234567/1/0/15A1DB3/0", Args: noArgs, RunE: help,
	})
	cmd.add(show, add)
	return cmd
}
