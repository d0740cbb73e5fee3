package main

import (
	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/admin"
)

func healthcheckCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "healthcheck",
		Short: "Check that the local process is alive, for containers",
		Example: "  walferry healthcheck\n" +
			"  walferry healthcheck --url http://127.0.0.1:9400/readyz",
		Args: noArgs,
	})
	configFlag(cmd)
	url := cmd.Flags().String("url", "", "`URL` to ask; default /healthz on the configured admin.listen")
	cmd.RunE = func(*cobra.Command, []string) error {
		target := *url
		if target == "" {
			cfg, err := loadConfig(cmd)
			if err != nil {
				return err
			}
			if target, err = admin.URL(cfg.Admin.Listen, "/healthz"); err != nil {
				return err
			}
		}
		_, err := admin.Get(target)
		return err
	}
	return cmd
}
