package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/lib/wrap"
)

// helpWidth is the number of columns that the help may use.
const helpWidth = 80

// exitCodes is the list in `walferry --help` and in the reference.
var exitCodes = []struct {
	code    int
	meaning string
}{
	{0, "Success. For run: it was asked to stop, or has reached --until-lsn."},
	{1, "The command failed, or a check found a problem. The message says which."},
	{2, "A bug in walferry. Please report the stack trace."},
	{exitUsage, "The command line is wrong."},
	{bridge.Poison.ExitCode(), "An event cannot be published. See `walferry dlq show`."},
	{bridge.Lost.ExitCode(), "The replication slot is lost. See `walferry repair`."},
	{bridge.Gap.ExitCode(), "There is a gap: some events may not have been published."},
	{exitDefects, "audit, reconcile, repair or shadow found missing or different events."},
	{exitConfig, "The configuration is wrong, or does not support the command."},
}

// moreGroup is the group whose commands the help lists only by name.
const moreGroup = "More"

// addGroup adds commands that the help lists under one title.
func addGroup(root *cobra.Command, title string, commands ...*command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, cmd := range commands {
		cmd.GroupID = title
		root.AddCommand(cmd.Command)
	}
}

// helpText returns what --help prints. Only examples and indented lines of the description are not wrapped.
func helpText(cmd *cobra.Command) string {
	var b strings.Builder
	section := func(title, text string) {
		if text != "" {
			b.WriteString("\n" + title + ":\n" + strings.TrimRight(text, "\n") + "\n")
		}
	}
	b.WriteString(reflow(cmp.Or(cmd.Long, cmd.Short+".")))
	usage := ""
	if !isGroup(cmd) {
		usage = "  " + cmd.UseLine() + "\n"
	}
	if cmd.HasSubCommands() {
		usage += "  " + cmd.CommandPath() + " COMMAND [flags]"
	}
	section("Usage", usage)
	section("Examples", cmd.Example)
	for _, group := range cmd.Groups() {
		section(group.Title, commandList(cmd, group.ID))
	}
	section("Commands", commandList(cmd, ""))
	section("Flags", cmd.LocalFlags().FlagUsagesWrapped(helpWidth))
	if cmd.HasParent() {
		return b.String()
	}
	codes := ""
	for _, e := range exitCodes {
		codes += wrap.Paragraph(fmt.Sprintf("  %2d  ", e.code), e.meaning, helpWidth)
	}
	section("Exit codes", codes)
	return b.String() + "\nRun `walferry COMMAND --help` for the details of a command.\n"
}

// isGroup reports whether cmd does nothing by itself.
func isGroup(cmd *cobra.Command) bool { return cmd.HasSubCommands() && cmd.Flag("config") == nil }

func commandList(cmd *cobra.Command, group string) (list string) {
	var names []string
	for _, sub := range cmd.Commands() {
		if sub.GroupID == group && (sub.IsAvailableCommand() || sub.Name() == "help") {
			names = append(names, sub.Name())
			list += wrap.Paragraph(fmt.Sprintf("  %-*s  ", sub.NamePadding(), sub.Name()), sub.Short, helpWidth)
		}
	}
	if group == moreGroup {
		return wrap.Paragraph("  ", strings.Join(names, ", "), helpWidth)
	}
	return list
}

// reflow wraps each paragraph that has no indented line.
func reflow(text string) string {
	paragraphs := strings.Split(strings.ReplaceAll(strings.TrimSpace(text), "\t", "  "), "\n\n")
	for i, p := range paragraphs {
		if strings.Contains("\n"+p, "\n ") {
			paragraphs[i] = p + "\n"
		} else {
			paragraphs[i] = wrap.Paragraph("", p, helpWidth)
		}
	}
	return strings.Join(paragraphs, "\n")
}
