package main

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/database"
)

func windowCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "window",
		Short: "Show what can be replayed or resumed",
		Long: "Show the range of LSNs and commit times that the retention slot of each database keeps, and the warnings that a replay of it would give. " +
			"List the replays that are running or interrupted.",
		Example: "  walferry replay window\n" +
			"  walferry replay window --database shop --json",
		Args: noArgs,
	})
	type window struct {
		Database string `json:"database"`
		*replay.Window
	}
	result := jsonLinesFlag[window](cmd, "database")
	choicesFlags(cmd)
	onCheckpoints(cmd, func(ctx context.Context, db database.DB, out io.Writer, _ string) error {
		w, err := replay.ReadWindow(ctx, db)
		if err != nil {
			return err
		}
		if result.on {
			return result.line(window{db.Database.Name, w})
		}
		printf(out, "%s: %s (slot %s)\n", db.Database.Name, w, w.Slot)
		for _, text := range w.Warnings {
			printf(out, "  warning: %s\n", text)
		}
		for _, s := range w.Interrupted {
			printf(out, "  replay %s%s\n", s.Progress(), s.Advice())
		}
		return nil
	})
	return cmd
}
