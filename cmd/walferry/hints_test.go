package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/lib/hint"
)

// unknownText stands for a part of a message that is computed.
const unknownText = "%s"

// textOf returns the value of a string expression, with unknownText for each operand that is no literal.
func textOf(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(e.Value); err == nil {
			return text
		}
	case *ast.BinaryExpr:
		return textOf(e.X) + textOf(e.Y)
	}
	return unknownText
}

var quotedCommand = regexp.MustCompile("`walferry ([^`]+)`")

// commandsIn returns the commands that the strings of a Go file name, without the word walferry.
func commandsIn(t *testing.T, path string) (lines []string) {
	for _, message := range messagesIn(t, path) {
		for _, match := range quotedCommand.FindAllStringSubmatch(message, -1) {
			lines = append(lines, match[1])
		}
	}
	return lines
}

// messagesIn returns the strings of a Go file that name a command.
func messagesIn(t *testing.T, path string) (messages []string) {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	ast.Inspect(file, func(n ast.Node) bool {
		e, ok := n.(ast.Expr)
		if !ok {
			return true
		}
		namesCommand := quotedCommand.MatchString(textOf(e))
		if namesCommand {
			messages = append(messages, textOf(e))
		}
		return !namesCommand
	})
	return messages
}

// misuse returns what the command line does not know of a command, or "". Messages often leave out arguments, so these are not counted.
func misuse(line string) string {
	if flags, isComputed := strings.CutPrefix(line, unknownText+" "); isComputed {
		if slices.ContainsFunc(actions(), func(cmd *cobra.Command) bool { return misuse(nameOf(cmd)+" "+flags) == "" }) {
			return ""
		}
		return "no command takes " + flags
	}
	words := strings.Fields(regexp.MustCompile(`%(\[\d\])?[a-z]`).ReplaceAllString(line, " "))
	if len(words) == 0 || words[0] == "COMMAND" { // it stands for any command
		return ""
	}
	cmd, rest, err := rootCommand(newProcess()).Find(words)
	if err != nil {
		return err.Error()
	}
	cmd.InitDefaultHelpFlag()
	for i, word := range rest {
		name, isFlag := strings.CutPrefix(word, "--")
		name, _, _ = strings.Cut(name, "=")
		switch {
		case isFlag && cmd.Flag(name) == nil:
			return cmd.CommandPath() + " has no flag " + word
		case !isFlag && i == 0 && cmd.HasSubCommands():
			return cmd.CommandPath() + " has no command " + word
		}
	}
	return ""
}

// repairDoes reports whether a command, without the word walferry, is an older way to do what `walferry repair` does. That cannot start at
// a saved checkpoint, and writes no report.
func repairDoes(line string) bool {
	words := strings.Fields(line)
	needsRecover := slices.Contains(words, "--from") || slices.Contains(words, "--report")
	return slices.Contains(words, "--repair") || slices.Index(words, "recover") == 0 && !needsRecover
}

func TestEachCommandInAMessageExists(t *testing.T) {
	for _, wrong := range []string{"fix", "dlq empty", "repair --all", "%s --nothing"} {
		if misuse(wrong) == "" {
			t.Errorf("`walferry %s` passes", wrong)
		}
	}
	root := filepath.Join("..", "..")
	seen := 0
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && path != root && strings.HasPrefix(entry.Name(), "."):
			return fs.SkipDir
		case entry.IsDir() || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		for _, line := range commandsIn(t, path) {
			seen++
			if why := misuse(line); why != "" {
				t.Errorf("%s names `walferry %s`: %s", path, line, why)
			}
			if repairDoes(line) {
				t.Errorf("%s names `walferry %s`, want `walferry repair`", path, line)
			}
		}
		return nil
	})
	if err != nil || seen < 200 {
		t.Errorf("found %d commands, %v: are they written otherwise by now?", seen, err)
	}
}

// stepsOfVerdicts returns the next steps for facts that lead to each command.
func stepsOfVerdicts() (steps []*flow.Step) {
	const position = "7000/1/0/16B3748/0"
	all := []flow.Facts{
		{Watch: &flow.Watch{Dropped: true}},
		{Inquiry: &flow.Inquiry{}},
		{Inquiry: &flow.Inquiry{Stop: &flow.Halt{}}},
		{Inquiry: &flow.Inquiry{Paused: true}},
		{Inquiry: &flow.Inquiry{Look: flow.Look{Problem: "refused"}}},
		{Instance: &flow.Instance{EventFails: true, Session: &flow.Session{WaitsFor: flow.Broker}}},
	}
	for _, h := range []flow.Halt{
		{Damage: flow.NeverSetUp},
		{Damage: flow.Gone},
		{Event: &flow.Event{Position: position}},
		{Event: &flow.Event{Position: position, Unsendable: true}},
		{Event: &flow.Event{Position: position, WithoutPayload: true, NoRow: "it has no row"}},
	} {
		all = append(all, flow.Facts{Instance: &flow.Instance{Halt: &h}})
	}
	for _, f := range all {
		for _, noStore := range []bool{false, true} {
			f.Deployment = flow.Deployment{Database: "-my shop", NoStore: noStore}
			if next := flow.Judge(f).Next; next.Command != nil || !noStore { // without a store, no command passes an event
				steps = append(steps, next.WithFile("my file.yaml"))
			}
		}
	}
	return steps
}

func TestTheCommandLineAcceptsEachNextStep(t *testing.T) {
	for _, step := range stepsOfVerdicts() {
		cmd, rest, err := rootCommand(newProcess()).Find(step.Command[1:])
		if err == nil {
			err = cmd.ParseFlags(rest)
		}
		if err == nil {
			err = cmd.ValidateArgs(cmd.Flags().Args())
		}
		if err != nil || !cmd.Runnable() || cmd.Flag("config").Value.String() != "my file.yaml" {
			t.Errorf("%s: %v", step.Line(), err)
		}
	}
}

func TestAdviceGetsTheFlagsThatItsCommandHas(t *testing.T) {
	for _, cmd := range allCommands(rootCommand(newProcess())) {
		line := hint.Target{File: "my.yaml", Database: "shop"}.Command(cmd.CommandPath())
		if cmd.HasParent() && !hint.IsCommand(line) {
			t.Errorf("hint.IsCommand does not know `%s`", line)
		}
		writesTheFile := nameOf(cmd) == "config new" || nameOf(cmd) == "config from-debezium"
		for _, flag := range []string{"config", "database"} {
			want := cmd.Flag(flag) != nil && !writesTheFile
			if got := strings.Contains(line, "--"+flag); got != want {
				t.Errorf("got `%s`, want --%s: %t", line, flag, want)
			}
		}
	}
}
