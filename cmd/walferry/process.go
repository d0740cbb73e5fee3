package main

import "github.com/spf13/cobra"

// process is what the commands of one execution share.
type process struct {
	// advisor completes the commands in messages, so that they can be pasted.
	advisor *advisor
}

func newProcess() *process { return &process{advisor: &advisor{}} }

// command is a subcommand, together with the process that runs it.
type command struct {
	*cobra.Command
	*process
}

func (p *process) newCommand(c *cobra.Command) *command {
	return &command{Command: c, process: p}
}

// add adds subcommands.
func (c *command) add(subcommands ...*command) {
	for _, sub := range subcommands {
		c.AddCommand(sub.Command)
	}
}
