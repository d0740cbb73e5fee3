package main

import (
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/tracing"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/wiring"
)

// process is what the commands of one execution share.
type process struct {
	// advisor completes the commands in messages, so that they can be pasted.
	advisor *advisor
	// entries opens the databases, and has the connections and the readers that they share.
	entries wiring.Process
	// tracer is nil unless the command publishes, and traces are on.
	tracer *tracing.Tracer
}

func newProcess() *process {
	return &process{advisor: &advisor{}, entries: wiring.NewProcess()}
}

// open returns the database with which a one-off command works.
// It logs only warnings and errors, to standard error.
func (p *process) open(cfg *config.Config, db config.Database) database.DB {
	return p.openLogging(os.Stderr, cfg, db)
}

// openLogging is open with a log that goes to w.
func (p *process) openLogging(w io.Writer, cfg *config.Config, db config.Database) database.DB {
	settings := database.SettingsOf(cfg, db, warnings(cfg, w))
	settings.Use = pg.Command
	settings.Tracer = p.tracer
	return p.entries.Open(settings)
}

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
