package main

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// allCommands returns cmd and each command below it that the help lists.
func allCommands(cmd *cobra.Command) []*cobra.Command {
	cmd.InitDefaultHelpFlag()
	all := []*cobra.Command{cmd}
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			all = append(all, allCommands(sub)...)
		}
	}
	return all
}

func nameOf(cmd *cobra.Command) string {
	return strings.TrimSpace(strings.TrimPrefix(cmd.CommandPath(), "walferry"))
}

func TestHelp(t *testing.T) {
	root := walferry(t).exits(0).says("\n  walferry init\n", "[flags]\n\nSet up:\n  config ", "\nExit codes:\n", "\n  66  ")
	if again := walferry(t, "--help").exits(0); again.stdout != root.stdout {
		t.Error("walferry and walferry --help differ")
	}
	if _, rest, found := strings.Cut(root.stdout, "\nCommands:"); found {
		t.Errorf("commands without a group:%s", rest)
	}
	_, groups, _ := strings.Cut(root.stdout, "\nSet up:")
	groups, _, _ = strings.Cut(groups, "\nFlags:")
	for _, cmd := range rootCommand(newProcess()).Commands() {
		if cmd.IsAvailableCommand() && !strings.Contains(groups, " "+cmd.Name()) {
			t.Errorf("the help hides %s", cmd.Name())
		}
	}
	if _, more, _ := strings.Cut(groups, "\nMore:\n"); !strings.Contains(more, "recover") || strings.Count(more, "\n") > 2 {
		t.Errorf("want recover among the other names, on two lines:\n%s", more)
	}
	for _, cmd := range allCommands(rootCommand(newProcess()))[1:] {
		s := walferry(t, strings.Fields(nameOf(cmd)+" --help")...).exits(0).says("Usage:\n  "+cmd.CommandPath(), "Examples:\n  "+cmd.CommandPath())
		if s.stderr != "" {
			t.Errorf("%q writes to standard error: %s", s.args, s.stderr)
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if value, _ := pflag.UnquoteUsage(f); strings.Contains(value, " ") { // pflag takes the first text in backquotes
				t.Errorf("%s: the value of --%s is called %q", nameOf(cmd), f.Name, value)
			}
		})
	}
	walferry(t, "config").exits(0).says("validate")
}

func TestOnlyFilesAreCompletedAsFiles(t *testing.T) {
	const files, none, yaml = ":0\n", ":4\n", "yaml\nyml\n:8\n"
	for line, want := range map[string]string{
		"dlq add": none, "tail --topic": none, "config new --sink": none, "find": none,
		"config from-debezium": files, "reconcile --report": files, "route --sample": files, "run --config": yaml,
	} {
		walferry(t, append(strings.Fields("__complete "+line), "")...).exits(0).says(want)
	}
}
