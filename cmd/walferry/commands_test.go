package main

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// without says why a command lacks a flag that all others have.
var without = map[string]map[string]string{
	"config": {"version": "it reads no configuration"},
	"database": {
		"config new":           "it writes a file with one database",
		"config from-debezium": "it writes a file with one database",
		"config validate":      "a file is valid only as a whole",
		"healthcheck":          "it checks a process",
		"run":                  "all instances must serve the same databases",
		"version":              "it reads no configuration",
	},
	"json": {
		"config new":           "its result is a YAML file",
		"config from-debezium": "its result is a YAML file",
		"healthcheck":          "its result is the exit code",
		"route":                "it always prints JSON, as `sink.file` does",
		"run":                  "it prints a log, whose format is `log.format`",
	},
	"timeout": {
		"config from-debezium": "it contacts no server",
		"config validate":      "it contacts no server",
		"healthcheck":          "the container runtime has its own timeout",
		"route":                "it contacts neither Postgres nor the broker",
		"run":                  "it runs until it is stopped",
		"tail":                 "it runs until it is stopped, or until `--count`",
		"version":              "it contacts no server",
	},
}

// actions returns the commands that do more than group others.
func actions() []*cobra.Command {
	return slices.DeleteFunc(allCommands(rootCommand(newProcess())), isGroup)
}

func TestEachCommandHasTheCommonFlags(t *testing.T) {
	for name, reasons := range without {
		unused := maps.Clone(reasons)
		for _, cmd := range actions() {
			if cmd.Flag(name) != nil {
				continue
			}
			delete(unused, nameOf(cmd))
			if reasons[nameOf(cmd)] == "" {
				t.Errorf("`%s` has no --%s: add it, or give the reason in the table `without`", cmd.CommandPath(), name)
			}
		}
		if len(unused) > 0 {
			t.Errorf("these reasons for no --%s are out of date: %v", name, unused)
		}
	}
}

func TestFlagsForTimeAreAlike(t *testing.T) {
	names := map[string][]string{"time": {"since", "until"}, "duration": {"timeout", "keep", "duration"}}
	for _, cmd := range actions() {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			value, _ := pflag.UnquoteUsage(f)
			if want := names[value]; want != nil && !slices.Contains(want, f.Name) && f.Annotations[aliasOf] == nil {
				t.Errorf("`%s` takes a %s in --%s, want one of %q", cmd.CommandPath(), value, f.Name, want)
			}
		})
	}
	cmd, _, _ := rootCommand(newProcess()).Find([]string{"resume"})
	if err := cmd.ParseFlags([]string{"--wait", "1d"}); err != nil || cmd.Flag("timeout").Value.String() != "24h0m0s" {
		t.Errorf("after --wait 1d, --timeout is %s: %v", cmd.Flag("timeout").Value, err)
	}
}

func TestHelpFitsATerminal(t *testing.T) {
	root := rootCommand(newProcess())
	root.InitDefaultCompletionCmd()
	for _, cmd := range allCommands(root) {
		for line := range strings.SplitSeq(walferry(t, strings.Fields(nameOf(cmd)+" --help")...).exits(0).stdout, "\n") {
			if n := utf8.RuneCountInString(line); n > 80 {
				t.Errorf("`%s --help` has a line of %d columns: %s", cmd.CommandPath(), n, line)
			}
		}
	}
}
