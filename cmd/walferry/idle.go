package main

import "github.com/spf13/cobra"

// idleCommand keeps the container of the Helm chart's command job alive for `kubectl exec`. The image has neither a shell nor sleep.
func idleCommand(p *process) *command {
	return p.newCommand(&cobra.Command{
		Use:     "idle",
		Short:   "Do nothing until a signal comes, to keep a container alive",
		Example: "  walferry idle",
		Args:    noArgs,
		Hidden:  true,
		Run: func(cmd *cobra.Command, _ []string) {
			ctx, stop := untilSignalled(cmd.Context())
			defer stop()
			<-ctx.Done()
		},
	})
}
