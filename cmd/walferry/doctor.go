package main

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/commands/doctor"
)

func doctorCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "doctor",
		Short: "Check Postgres and the broker, and say how to fix problems",
		Long: "Check everything that walferry needs of Postgres and the broker, before or after `walferry init`, and also while walferry\n" +
			"runs. Nothing is changed. For each problem it prints why it matters and what to type: in psql, as an administrator\n" +
			"of that database, or in a shell.\n\n" +
			"A finding that three or more databases or tables share is printed once. --json lists each. Each database has the whole --timeout.\n\n" +
			"The exit code is 1 if there is an error or a warning. Notes do not count.",
		Example: "  walferry doctor --config walferry.yaml\n  walferry doctor --json",
		Args:    noArgs,
	})
	choiceFlags(cmd)
	adminListenFlag(cmd)
	out, timeout := jsonFlag[[]doctor.Check](cmd), timeoutFlag(cmd, time.Minute)
	probe := cmd.Flags().Bool("send-test-event", false, "post an event of the type walferry.test to each endpoint of sink.webhook")
	cmd.RunE = func(*cobra.Command, []string) error {
		cfg, databases, err := chosen(cmd, needsNothing)
		if err == nil {
			_, err = needsProbeIf(*probe).some(cmd, cfg, databases)
		}
		if err != nil {
			return err
		}
		ctx, stop := untilSignalled(cmd.Context())
		defer stop()
		o := doctor.Options{Entries: cmd.entries, Config: cfg, Databases: databases, Version: version, Probe: *probe, File: givenFile(cmd), Timeout: *timeout}
		checks := doctor.Run(ctx, o)
		if out.on {
			err = out.print(checks)
		} else {
			err = printTable(cmd.OutOrStdout(), func(w io.Writer) error { return printChecks(w, doctor.Fold(checks)) })
		}
		if err != nil {
			return err
		}
		found := 0
		for _, c := range checks {
			if c.IsProblem() {
				found++
			}
		}
		if found > 0 {
			return fmt.Errorf("%d of %d checks found a problem", found, len(checks))
		}
		return nil
	}
	return cmd
}

// connectionChecks are the checks that fail first if a server is down. Later checks then get the same error.
var connectionChecks = []string{"connection", "kafka.brokers", "advertised.listeners", "NATS"}

// printChecks prints the check results as a table. Each problem is followed by lines that say why it matters and how to fix it.
func printChecks(out io.Writer, checks []doctor.Check) error {
	w := tabwriter.NewWriter(out, 0, 4, 2, ' ', 0)
	var outages shownErrors
	for i, c := range checks {
		if i == 0 || c.On != checks[i-1].On {
			printf(w, "%s\n", c.On)
		}
		if c.Name == "poison" { // with polling, JSON has this name for the check that finds a halt
			c.Name = "bridge"
		}
		c.Found = outages.shorten(c.Found)
		if c.Status == doctor.Failure && slices.Contains(connectionChecks, c.Name) {
			outages = append(outages, c.Found)
		}
		printf(w, "  %s\t%s\t%s\n", c.Status, c.Name, c.Found)
		if c.Why != "" && c.Status != doctor.OK {
			printf(w, "\t  why\t%s\n", c.Why)
		}
		for _, step := range c.Cure {
			printf(w, "\t  %s\t%s\n", step.In, step.Text)
		}
	}
	return w.Flush()
}
