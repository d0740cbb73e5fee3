package compat

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	subcommands = regexp.MustCompile(`(?m)^([a-z][a-z-]*)\t`)
	continued   = regexp.MustCompile(`\n {10,}`) // the description of a flag is wrapped
	flagLine    = regexp.MustCompile(`(?m)^ +(?:(-\w), )?(--[\w-]+)( \S+)?  .*?(\(default [^)]*\))?$`)
)

// commands returns a command of v and all below it, as shell completion lists them.
func (v *version) commands(t *testing.T, command ...string) [][]string {
	all := [][]string{command}
	listed := must(output(scratch, must(v.binary())(t), slices.Concat([]string{"__complete"}, command, []string{""})...))(t)
	for _, sub := range subcommands.FindAllStringSubmatch(listed, -1) {
		if sub[1] != "help" {
			all = append(all, v.commands(t, slices.Concat(command, sub[1:])...)...)
		}
	}
	return all
}

// usage returns which of the commands v has, with their flags, short forms and defaults.
func (v *version) usage(t *testing.T, commands [][]string) facts {
	f := facts{}
	for _, command := range commands {
		name := strings.TrimSpace("walferry " + strings.Join(command, " "))
		help, err := output(scratch, must(v.binary())(t), slices.Concat(command, []string{"--help"})...)
		_, help, found := strings.Cut(help, "Usage:\n  "+name)
		if err != nil || !found {
			continue
		}
		f.add("command %s", name)
		for _, flag := range flagLine.FindAllStringSubmatch(continued.ReplaceAllString(help, " "), -1) {
			f.add("%s %s, takes a value: %t", name, flag[2], flag[3] != "")
			for _, detail := range []string{flag[1], flag[4]} {
				if detail != "" {
					f.add("%s %s %s", name, flag[2], detail)
				}
			}
		}
	}
	return f
}

func TestCommandsAndFlags(t *testing.T) {
	t.Parallel()
	commands := latest.commands(t)
	keepsFacts(t, func(t *testing.T, v *version) facts { return v.usage(t, commands) }, "command walferry shadow", "walferry run --accept-gap")
}
