// Command walferry publishes the outbox events of Postgres. It reads them from the WAL or polls their tables, and sends them to Kafka, JetStream,
// RabbitMQ, SQS, SNS, webhooks or a file.
//
// `walferry run` does that with one [bridge.Bridge] for each database. The other subcommands set a deployment up, examine it and repair it. This
// package has their flags and their output, and the packages in internal/commands do their work.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/quote"
)

// Exit codes for usage and configuration errors, as in sysexits.h. bridge.Class defines those for runtime errors; exitCodes lists all.
const (
	exitUsage  = 64
	exitConfig = 78
)

func main() {
	if info, ok := debug.ReadBuildInfo(); ok {
		version, commit = identify(version, commit, info)
	}
	log.SetOutput(unquoted{os.Stderr})
	os.Exit(execute(os.Args[1:]))
}

func rootCommand(p *process) *cobra.Command {
	root := &cobra.Command{
		Use: "walferry",
		Long: "walferry publishes the events in a Postgres outbox to a message broker.\n\n" +
			"To get started, write a configuration, set up the database, and run it:\n\n" +
			"  walferry config new --dsn postgres://USER@HOST/DB --brokers HOST:9092\n  walferry init\n  walferry run\n\n" +
			"If something is wrong, run `walferry status`, and then `walferry doctor`. If events are missing, run `walferry repair`.",
		SilenceUsage:  true,
		SilenceErrors: true,
		Args:          noArgs, // cobra passes an unknown subcommand as an argument, which noArgs rejects
		RunE:          help,
		Version:       version,
	}
	root.SetVersionTemplate(versionText())
	root.SetFlagErrorFunc(flagError)
	root.SetHelpFunc(func(cmd *cobra.Command, _ []string) { printRaw(cmd.OutOrStdout(), helpText(cmd)) })
	addGroup(root, "Set up", configCommand(p), initCommand(p), runCommand(p), dropCommand(p))
	addGroup(root, "Look", statusCommand(p), doctorCommand(p), tailCommand(p), findCommand(p))
	addGroup(root, "Send again", replayCommand(p), checkpointCommand(p), repairCommand(p), dlqCommand(p))
	addGroup(root, moreGroup,
		reloadCommand(p), pauseCommand(p), resumeCommand(p), pruneCommand(p),
		auditCommand(p), reconcileCommand(p), recoverCommand(p), settleCommand(p),
		routeCommand(p), shadowCommand(p), switchCommand(p), healthcheckCommand(p),
		versionCommand(p), idleCommand(p))
	root.SetHelpCommandGroupID(moreGroup)
	root.SetCompletionCommandGroupID(moreGroup)
	root.CompletionOptions.SetDefaultShellCompDirective(cobra.ShellCompDirectiveNoFileComp)
	completeFiles(root)
	parseAsInFiles(root)
	refuseSecondValues(root)
	return root
}

func execute(args []string) int {
	p := newProcess()
	root := rootCommand(p)
	defer p.traceCommands(root)()
	root.SetArgs(args)
	defer p.entries.Close()
	cmd, err := root.ExecuteContextC(context.Background())
	if _, ok := errors.AsType[*usageError](err); ok {
		printFailure(os.Stderr, p.advisor.errorText(err)+" (see "+cmd.CommandPath()+" --help)")
	} else if _, logged := errors.AsType[*loggedError](err); err != nil && !logged {
		printFailure(os.Stderr, p.advisor.errorText(err))
	}
	return exitCode(err)
}

// usageError reports an invalid command line.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

func exitCode(err error) int {
	if err == nil {
		return 0
	}
	if e, ok := errors.AsType[*bridge.Error](err); ok {
		return e.Class.ExitCode()
	}
	if _, ok := errors.AsType[config.Errors](err); ok {
		return exitConfig
	}
	if _, ok := errors.AsType[*configError](err); ok {
		return exitConfig
	}
	if _, ok := errors.AsType[*usageError](err); ok {
		return exitUsage
	}
	if _, ok := errors.AsType[*defectsError](err); ok || errors.Is(err, errShadowDiffers) || errors.Is(err, errUnsent) {
		return exitDefects
	}
	return 1
}

// noArgs rejects all positional arguments. If cmd has subcommands, it reports the argument as an unknown subcommand.
func noArgs(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	if !cmd.HasSubCommands() {
		text := fmt.Sprintf("`%s` takes no argument, but got %s", cmd.CommandPath(), shown(args[0]))
		if _, err := os.Stat(args[0]); err == nil && cmd.Flag("config") != nil {
			text += "; did you mean --config " + quote.Word(args[0]) + "?"
		}
		return &usageError{errors.New(text)}
	}
	text := fmt.Sprintf("unknown command %s", shown(args[0]))
	cmd.SuggestionsMinimumDistance = 2
	if known := slices.DeleteFunc(cmd.SuggestionsFor(args[0]), deletes); len(known) > 0 {
		text += fmt.Sprintf("; did you mean `%s %s`?", cmd.CommandPath(), strings.Join(known, "` or `"+cmd.CommandPath()+" "))
	}
	return &usageError{errors.New(text)}
}

// deletes reports whether the command with that name deletes something, or gives up events. No suggestion leads to such a command.
func deletes(name string) bool {
	return slices.Contains([]string{"drop", "prune", "settle", "forget", "skip", "discard", "purge"}, name)
}

// oneArg requires exactly one positional argument. Its error message takes the argument's name from cmd.Use.
func oneArg(cmd *cobra.Command, args []string) error {
	if len(args) == 1 {
		return nil
	}
	_, name, _ := strings.Cut(cmd.Use, " ")
	return &usageError{fmt.Errorf("`%s` needs one argument, %s, but got %d", cmd.CommandPath(), strings.Trim(name, "[]."), len(args))}
}

// optionalArg allows one positional argument.
func optionalArg(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	return oneArg(cmd, args)
}

// help prints the help of cmd. It is the RunE function of commands that only group subcommands.
func help(cmd *cobra.Command, _ []string) error { return cmd.Help() }
